//! Makes the plan about which a person is asked. Start at [`Proposal::plan`].
//!
//! A run refuses to lose data, to take a stack from another app, and to deploy an older commit, unless its input has
//! the consent. So the plan is made a second time with these consents, and the prompt names what each gives up. The
//! consents are only in that saved plan, and never in the input of a later one.

use cdkd_client::Result;
use cdkd_core::run::guards::consent::Question;
use cdkd_core::stack_plan::view::approval::diverged_commits;
use cdkd_core::text::one_line;
use indexmap::{IndexMap, IndexSet};

use crate::app::App;
use crate::deploy::request::Request;
use crate::screen::follow::Ended;
use crate::screen::terminal::Terminal;

pub(super) struct Proposal {
    pub(super) planned: Ended,
    /// The reasons to ask that the plans of the stacks do not show.
    pub(super) concerns: Vec<String>,
}

impl Proposal {
    /// Makes a plan. Unless the command `may_ask`, it has no consents besides those of the request.
    pub(super) async fn plan(request: &mut Request, may_ask: bool, terminal: &Terminal) -> Result<Self> {
        let mut planned = request.plan(terminal).await?.succeeded()?;
        if !may_ask {
            return Ok(Self { planned, concerns: Vec::new() });
        }

        let questions: Vec<Question> = planned.refusals().iter().filter_map(Question::of).collect();
        if !questions.is_empty() {
            let input_as_given = request.input.clone();
            for question in &questions {
                question.consent.add_to(&mut request.input);
            }
            let with_consents = request.plan(terminal).await;
            request.input = input_as_given;
            planned = with_consents?.succeeded()?;
        }

        let mut concerns = concerns_of(&questions);
        if let Some(git) = request.app.as_ref().and_then(App::git) {
            concerns.extend(diverged_commits(planned.stack_plans(), |id| git.has_ancestor(id)));
        }
        Ok(Self { planned, concerns })
    }
}

/// Returns each concern once, with all of its subjects.
fn concerns_of(questions: &[Question]) -> Vec<String> {
    let mut subjects: IndexMap<&str, IndexSet<&str>> = IndexMap::new();
    for question in questions {
        subjects.entry(&question.concern).or_default().insert(&question.subject);
    }
    let sentence = |(concern, subjects)| {
        one_line(&format!("{concern} {}", Vec::from_iter(subjects).join(", "))).into_owned()
    };
    subjects.into_iter().map(sentence).collect()
}
