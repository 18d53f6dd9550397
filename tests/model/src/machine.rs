//! Wraps the machines of the protocol, so that a run can hold any of them.

use std::fmt::Debug;
use std::sync::Arc;

use cdkd_core::Result;
use cdkd_core::protocol::call::End;
use cdkd_core::protocol::fence::Entered;
use cdkd_core::protocol::handshake::HandshakeResult;
use cdkd_core::protocol::lock::Taken;
use cdkd_core::protocol::step::{Effect, Machine, Next, Reply};
use cdkd_core::timestamp::Timestamp;

/// The output of any machine.
#[derive(Clone, Debug)]
pub enum Output {
    Nothing,
    Taken(Taken),
    Entered(Box<Entered>),
    Looked(Vec<HandshakeResult>),
    Called(End),
}

impl From<()> for Output {
    fn from((): ()) -> Self {
        Self::Nothing
    }
}

impl From<Taken> for Output {
    fn from(taken: Taken) -> Self {
        Self::Taken(taken)
    }
}

impl From<Entered> for Output {
    fn from(entered: Entered) -> Self {
        Self::Entered(Box::new(entered))
    }
}

impl From<Vec<HandshakeResult>> for Output {
    fn from(looked: Vec<HandshakeResult>) -> Self {
        Self::Looked(looked)
    }
}

impl From<End> for Output {
    fn from(end: End) -> Self {
        Self::Called(end)
    }
}

/// A machine of any type.
trait Any: Debug + Send + Sync {
    fn advance(&self, now: i64, replies: Vec<Reply>) -> Stepped;
}

enum Stepped {
    Go(Arc<dyn Any>, Vec<Effect>),
    End(Result<Output>),
}

impl<M> Any for M
where
    M: Machine + Clone + Debug + Send + Sync + 'static,
    M::Output: Into<Output>,
{
    fn advance(&self, now: i64, replies: Vec<Reply>) -> Stepped {
        match self.clone().step(Timestamp::from_millis(now), replies) {
            Next::Go(machine, effects) => Stepped::Go(Arc::new(machine), effects),
            Next::End(end) => Stepped::End(end.map(Into::into)),
        }
    }
}

/// A machine running, with the requests that it has made and their responses so far.
#[derive(Clone, Debug)]
pub struct Work {
    machine: Arc<dyn Any>,
    asked: Vec<Effect>,
    responses: Vec<Reply>,
}

/// The state of a machine after a step.
pub enum Far {
    Working(Work),
    Ended(Result<Output>),
}

impl Work {
    pub fn start<M>(machine: &M, now: i64) -> Far
    where
        M: Machine + Clone + Debug + Send + Sync + 'static,
        M::Output: Into<Output>,
    {
        Self::from_stepped(machine.advance(now, Vec::new()))
    }

    fn from_stepped(stepped: Stepped) -> Far {
        match stepped {
            Stepped::Go(machine, asked) => Far::Working(Self { machine, asked, responses: Vec::new() }),
            Stepped::End(end) => Far::Ended(end),
        }
    }

    /// Returns the next request that has no response yet.
    pub fn next(&self) -> Option<&Effect> {
        self.asked.get(self.responses.len())
    }

    /// Gives the machine the response to this request. After the last response it takes its next step.
    #[must_use]
    pub fn respond(mut self, now: i64, reply: Reply) -> Far {
        self.responses.push(reply);
        if self.responses.len() < self.asked.len() {
            return Far::Working(self);
        }
        Self::from_stepped(self.machine.advance(now, self.responses))
    }
}
