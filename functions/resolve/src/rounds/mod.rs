//! The planning loops of `resolve`. The core makes all decisions but cannot send requests, and often only a decision
//! shows what has to be read next. So these modules alternate between the core and the `Reader`, in *rounds*. Nothing
//! here writes. Start with [`run::deploy`].
//!
//! | module | needs another round, because |
//! |---|---|
//! | [`stack`] | parameters decide what a template asks for, and its plan which retained resources matter |
//! | [`run`] | a stack imports what the plans before it export, and a later plan may change an earlier one |
//! | [`moves`] | a resource can be compared only when those to which it refers have moved |
//! | [`verdict`] | a plan says what its verdict needs, and the verdict whether the review function is asked |

mod moves;
pub(crate) mod run;
pub(crate) mod stack;
pub(crate) mod verdict;
