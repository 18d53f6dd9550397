//! Evaluates the sections of a template other than `Resources`: parameters, conditions, mappings, rules and outputs.
//!
//! The expressions in them are evaluated by `evaluate` in the folder above. Start with `bind`.

pub(super) mod bind;
pub(super) mod conditions;
pub(super) mod mappings;
pub(super) mod outputs;
pub(super) mod parameters;
pub(super) mod rules;
