//! Errors say what happened, to whom, and how to fix it.
//!
//! An [`Error`] has a [`Code`], a message and a hint. The code is a stable name: Step Functions matches on
//! it, and `docs/reference/errors/<Code>.md` explains it. The [`Kind`] of the code tells the caller what to do. The
//! message says what happened and to whom, and the hint says how to fix it.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// What a caller can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The input is wrong, so the same call fails again. Nothing was changed.
    Input,
    /// What is deployed forbids the run: a lock, a consumer or a protection stands in its way. The same run
    /// may succeed once that is resolved.
    Refused,
    /// Another writer has changed a document first. The run stops before its next call.
    Conflict,
    /// AWS refused an operation, or the operation failed.
    Service,
    /// The same call may succeed later. The state machines try it again.
    Retryable,
    /// cdkd has a defect.
    Internal,
}

macro_rules! codes {
    ($( $(#[$doc:meta])* $name:ident: $kind:ident, )*) => {
        /// The stable name of an error, which a failed execution has as its `Error`. The page
        /// `docs/reference/errors/<name>.md` explains it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Code { $( $(#[$doc])* $name, )* }

        impl Code {
            /// All codes in the order of their declaration.
            pub const ALL: &'static [Code] = &[$(Code::$name),*];

            /// Returns the name that the `ErrorEquals` fields of the state machines contain.
            pub const fn name(self) -> &'static str {
                match self { $(Code::$name => stringify!($name),)* }
            }

            /// Returns what a caller can do about the error.
            pub const fn kind(self) -> Kind {
                match self { $(Code::$name => Kind::$kind,)* }
            }
        }

        /// Calls a macro with the names of all codes. `cdkdctl` includes their pages with it, so that an edit of a page does not
        /// rebuild this crate.
        #[macro_export]
        macro_rules! with_code_names {
            ($callback:ident) => { $callback! { $($name)* } };
        }
    };
}

codes! {
    /// The execution's input or a function's payload does not have the documented form.
    InvalidInput: Input,
    /// There is no object at the address of the assembly, or cdkd may not read it.
    AssemblyNotFound: Input,
    /// The upload is not a cloud assembly: it has no manifest, a document is not JSON, or a file is missing.
    InvalidAssembly: Input,
    /// The manifest has a newer schema than this cdkd knows.
    UnsupportedAssemblyVersion: Input,
    /// A path leads out of the assembly, through `../`, as an absolute path or through a link.
    UnsafeAssemblyPath: Input,
    /// The assembly exceeds a limit, or a document is larger than the zip says.
    AssemblyTooLarge: Input,
    /// The assembly, or the state bucket, has no stack of that name.
    StackNotFound: Input,
    /// Several stacks have that name.
    AmbiguousStack: Input,
    /// The stack belongs to another account than the one in which cdkd is installed.
    WrongAccount: Input,
    /// The assembly was synthesized while context values were missing.
    MissingContext: Input,
    /// Constructs of the app reported errors during synthesis.
    AssemblyHasErrors: Input,
    /// A policy validation plugin has rejected a stack during synthesis.
    PolicyValidationFailed: Input,
    /// The stack needs a kind of asset that this version of cdkd does not publish.
    UnsupportedAsset: Input,
    /// A value still names the storage from which the assets of the stack were redirected.
    UnrewrittenAssetReference: Input,
    /// The assembly names a bucket or repository for an asset to which the installation does not publish.
    AssetStorageNotAllowed: Refused,
    /// An asset is larger than one invocation can publish.
    AssetTooLarge: Input,
    /// The build of a container image failed.
    ImageBuildFailed: Input,
    /// The template is not JSON, or does not have the form of a template.
    InvalidTemplate: Input,
    /// The template uses a function, macro or dynamic reference that this version of cdkd does not evaluate.
    UnsupportedIntrinsic: Input,
    /// An intrinsic function has arguments that it does not take.
    InvalidIntrinsic: Input,
    /// A `Ref`, `Fn::GetAtt`, `Fn::Sub`, `DependsOn` or `Condition` names something that the template does
    /// not have.
    UnresolvedReference: Input,
    /// Resources, conditions or stacks depend on each other in a cycle.
    CircularDependency: Input,
    /// The value of a parameter contradicts the declaration of the parameter.
    InvalidParameter: Input,
    /// A parameter has no value: neither the run, the manifest nor the record has one, and there is no
    /// default.
    MissingParameter: Input,
    /// The run gives a value to a parameter that the template does not declare.
    UnknownParameter: Input,
    /// An assertion in the section `Rules` of the template does not hold for the values of the parameters.
    RuleViolation: Input,
    /// A secret was given in plain text. It is refused before it can be stored anywhere.
    PlaintextSecretError: Input,
    /// A stack of CloudFormation cannot be taken over, or not as it is.
    CannotAdopt: Refused,
    /// A stack cannot go back to CloudFormation.
    CannotRelease: Refused,
    /// CloudFormation has deployed the stack, so a deploy would create everything a second time.
    DeployedByCloudFormation: Refused,
    /// A name or identifier would contain a secret, and records and logs show names and identifiers.
    SecretInIdentifier: Input,
    /// A dynamic reference names a secret, a key in a secret, or a parameter that does not exist.
    SecretNotFound: Input,
    /// A template reads a parameter of Systems Manager that does not exist.
    ParameterNotFound: Input,
    /// The value is a secret that cannot be read from here, because it belongs to another account or run.
    IntrinsicResolutionRefusalError: Input,
    /// This version of cdkd cannot provision a resource of that type.
    UnsupportedResourceType: Input,
    /// A change needs a replacement, which is impossible while the resource keeps its fixed name.
    CustomNamedResourceReplacement: Input,
    /// A newer tool wrote the `state.json` of the stack.
    UnsupportedStateVersion: Refused,
    /// The `state.json` of a stack, or a document beside it, cannot be parsed.
    InvalidState: Refused,
    /// The `state.json` of a stack is missing, is that of another stack, or is older than what cdkd has written last.
    StateRecordLost: Refused,
    /// The marker that names the asset storage of a region cannot be understood.
    InvalidBootstrapMarker: Refused,
    /// The asset storage that the marker of a region names does not exist.
    AssetStorageMissing: Refused,
    /// The asset storage is to be deleted, but records refer to it or may refer to it.
    AssetStorageInUse: Refused,
    /// A dry run found changes, and its input asked it to fail in this case.
    PlanHasChanges: Refused,
    /// No plan with this id is kept.
    PlanNotFound: Input,
    /// Something from which a plan was made has changed since.
    PlanOutdated: Refused,
    /// What a stack was deployed from last does not describe what its record has now.
    RevisionMismatch: Refused,
    /// The deploy has changes that somebody has to approve, and names no plan.
    ApprovalRequired: Refused,
    /// The deploy may delete a resource that holds data, and its input does not allow that.
    DataLossRefused: Input,
    /// A rule of the installation forbids the run.
    RefusedByRule: Refused,
    /// An alarm that a deploy watches is in the state `ALARM`, or does not exist.
    AlarmTriggered: Refused,
    /// Somebody has cancelled the deploy.
    Cancelled: Refused,
    /// The history of a stack does not lead back to the deploy that a rollback asks for.
    CannotRollBack: Refused,
    /// A resource cannot get another logical id or stack, or an earlier move has to be finished first.
    CannotMove: Refused,
    /// Secrets stand in plain text in what is stored, and the input of `cdkd-scrub` asked it to fail in this case.
    PlaintextSecretsFound: Refused,
    /// Nobody knows whether a stack has secrets in plain text, because it could not be examined.
    ScrubIncomplete: Refused,
    /// Resources are not as they were deployed, and the input of `cdkd-drift` asked it to fail in this case.
    DriftFound: Refused,
    /// Nobody knows whether the resources of a stack are as they were deployed, because it could not be checked.
    DriftCheckIncomplete: Refused,
    /// Another run holds the stack's lock.
    StackLocked: Refused,
    /// A newer run has replaced this one, which was waiting for its stacks.
    Superseded: Refused,
    /// The last deploy of the stack switched termination protection on.
    TerminationProtected: Refused,
    /// No stack in the region exports that name.
    ExportNotFound: Input,
    /// The stack is deployed, but has no output of that name.
    OutputNotFound: Input,
    /// Another stack in the region exports that name or is about to export it.
    ExportNameTakenError: Refused,
    /// Other stacks import something that the run would take away.
    StackHasActiveImportsError: Refused,
    /// Another run is withdrawing an export that this run has read, or has changed its value.
    ProducerBeingDestroyedError: Refused,
    /// It is unknown whether another stack imports the export, because a record cannot be read or another
    /// tool is running.
    StrongReferenceScanIncomplete: Refused,
    /// It is unknown which stack exports the name, because a record cannot be read.
    ExportScanIncomplete: Refused,
    /// A newer tool wrote the index of exports.
    UnsupportedIndexVersion: Refused,
    /// The run no longer holds the lock of its stack.
    LockLostError: Conflict,
    /// Another writer changed a document after this run had read it and before this run wrote it.
    StateConflict: Conflict,
    /// A document of the run, or the upload, has changed since an earlier step of the run read it.
    RunDocumentChanged: Conflict,
    /// The state bucket or the runs bucket is missing, belongs to another account, or cannot be read.
    BucketUnavailable: Service,
    /// AWS denied a call that cdkd needs.
    AccessDenied: Service,
    /// A resource could not be created, updated or deleted.
    ProvisioningFailed: Service,
    /// It is unknown whether a call of an earlier run took effect.
    UnknownOutcome: Service,
    /// AWS throttles the calls.
    Throttled: Retryable,
    /// AWS did not answer, or reported an internal error.
    ServiceUnavailable: Retryable,
    /// An earlier invocation may still be running. The next try waits until its lease has ended.
    EarlierInvocationAlive: Retryable,
    /// cdkd has a defect.
    InternalError: Internal,

    // The command `cdkdctl` reports the following errors itself.
    /// The environment has no valid credentials, or names no region.
    NoCredentials: Input,
    /// cdkd is not installed in the account and region to which the credentials and settings belong.
    NotInstalled: Input,
    /// CloudFormation could not install, upgrade or remove cdkd.
    InstallationFailed: Service,
    /// Runs are in progress, which an upgrade or the removal of cdkd would disturb.
    RunsAtWork: Refused,
    /// The folder has neither a CDK app nor a cloud assembly.
    AppNotFound: Input,
    /// `cdk synth` failed, or there is no such command.
    SynthesisFailed: Input,
    /// The command needs a confirmation, and there is no terminal on which it could ask.
    NotConfirmed: Refused,
    /// The person has stopped watching a run, which goes on.
    StillRunning: Refused,
    /// A file or folder of this machine could not be read or written.
    FileUnusable: Input,
    /// `cdkdctl doctor` has found something wrong with the installation.
    Unhealthy: Refused,
    /// A function of cdkd has failed, and its response names no error.
    Unhandled: Internal,
    /// A scenario of `cdkdctl verify` has another result than it should have.
    Unexpected: Internal,
    /// A signal has stopped a scenario of `cdkdctl verify`.
    Interrupted: Refused,
    /// `cdkdctl verify` could not read a resource through Cloud Control.
    NotRead: Service,
    /// CloudFormation has refused or failed an operation of `cdkdctl verify`.
    CloudFormation: Service,
}

impl Code {
    fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Returns what to do about an error that has no hint of its own, if that is the same for all errors of this code.
    pub const fn default_hint(self) -> Option<&'static str> {
        match self {
            Self::InternalError | Self::Unhandled => Some(
                "this is a fault in cdkd, not in your app; try again, and report it as a bug if it \
                 repeats",
            ),
            Self::Throttled => Some("AWS is limiting the rate of requests; wait a minute, and try again"),
            Self::ServiceUnavailable | Self::EarlierInvocationAlive => {
                Some("this is usually temporary; try again in a few minutes")
            }
            Self::StateConflict | Self::RunDocumentChanged => {
                Some("try again when nothing else is working on these stacks")
            }
            Self::InvalidAssembly => {
                Some("synthesize the app again into an empty folder, and use that output unchanged")
            }
            _ => None,
        }
    }
}

/// The place in the user's documents that an error is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateLocation {
    pub stack: Option<String>,
    pub logical_id: Option<String>,
    /// Keys and indices that lead from the root of the template to the place, such as `Resources`, `Queue`,
    /// `Properties`, `Tags`, `0`.
    pub path: Vec<String>,
}

impl TemplateLocation {
    /// Creates a location that names only the stack.
    pub fn stack(stack: impl Into<String>) -> Self {
        Self { stack: Some(stack.into()), ..Self::default() }
    }

    /// Adds the logical id of the resource that the place belongs to.
    #[must_use]
    pub fn at(mut self, logical_id: impl Into<String>) -> Self {
        self.logical_id = Some(logical_id.into());
        self
    }

    /// Returns the place that lies one key or index further down.
    #[must_use]
    pub fn down(&self, segment: impl Into<String>) -> Self {
        let mut deeper = self.clone();
        deeper.path.push(segment.into());
        deeper
    }

    /// Adds the parts of the location to the details of an error, unless the error has its own details of those names.
    fn add_to_details(&self, details: &mut Map<String, Value>) {
        if let Some(stack) = &self.stack {
            details.entry("stack").or_insert_with(|| json!(stack));
        }
        if let Some(logical_id) = &self.logical_id {
            details.entry("logicalId").or_insert_with(|| json!(logical_id));
        }
        if !self.path.is_empty() {
            details.entry("path").or_insert_with(|| json!(self.path.join(".")));
        }
    }
}

impl fmt::Display for TemplateLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = Vec::new();
        if let Some(stack) = &self.stack {
            parts.push(format!("stack `{stack}`"));
        }
        if let Some(logical_id) = &self.logical_id {
            parts.push(format!("resource `{logical_id}`"));
        }
        if !self.path.is_empty() {
            parts.push(format!("at `{}`", self.path.join(".")));
        }
        f.write_str(&parts.join(", "))
    }
}

/// The error type of every layer. It is boxed to keep `Result` small, because most calls succeed.
#[derive(Clone, Debug, PartialEq)]
pub struct Error(Box<Inner>);

#[derive(Clone, Debug, PartialEq)]
struct Inner {
    code: Code,
    message: String,
    hint: Option<String>,
    details: Map<String, Value>,
    location: Option<TemplateLocation>,
    /// The errors that this one combines; empty for a single error. A combined error never contains another
    /// combined one.
    combined: Vec<Error>,
    /// Whether the hint has a command that destroys the stacks in the detail `consumers`.
    hint_destroys_consumers: bool,
}

/// The form of an error in the responses of functions and in documents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cause {
    /// The name of a [`Code`]. If an execution ended without an error of cdkd, this is its status in Step
    /// Functions, such as `TIMED_OUT`.
    pub code: String,
    pub message: String,
    pub hint: Option<String>,
    pub details: Map<String, Value>,
}

/// The detail of an error that has the last lines of a handler's log, or the reasons for which tasks have stopped.
pub const DIAGNOSIS: &str = "diagnosis";

impl Cause {
    /// Converts the cause back into an error. A status such as `TIMED_OUT` is no code, and becomes an `InternalError`.
    pub fn to_error(&self) -> Error {
        Error::from_cause(&serde_json::json!(self))
    }

    /// Leaves out the details, which may be too long for a response (requirement F8).
    #[must_use]
    pub fn abridged(self) -> Self {
        Self { details: Map::new(), ..self }
    }
}

impl From<&Error> for Cause {
    fn from(error: &Error) -> Self {
        let mut details = error.0.details.clone();
        if let Some(location) = &error.0.location {
            location.add_to_details(&mut details);
        }
        Self {
            code: error.0.code.name().to_owned(),
            message: error.message_with_location(),
            hint: error.hint_or_default().map(str::to_owned),
            details,
        }
    }
}

/// The result of every function in cdkd that can fail.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Creates an error. `message` says what happened and to whom, without a trailing period unless it has
    /// several sentences.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self(Box::new(Inner {
            code,
            message: message.into(),
            hint: None,
            details: Map::new(),
            location: None,
            combined: Vec::new(),
            hint_destroys_consumers: false,
        }))
    }

    /// Sets the hint, which says how to fix the error.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    /// Sets a hint with a command that destroys the consumers, and marks the error as having such a hint. When
    /// `references/scan.rs` combines such errors, it writes one command for all of them. `Error::all` does not.
    #[must_use]
    pub(crate) fn hint_to_destroy_consumers(mut self, hint: String) -> Self {
        self.0.hint_destroys_consumers = true;
        self.hint(hint)
    }

    pub(crate) fn advises_to_destroy_consumers(&self) -> bool {
        self.0.hint_destroys_consumers
    }

    /// Sets a hint with the candidate that is spelled most like `wanted`. If none is similar, the hint stays.
    #[must_use]
    pub fn suggest<'a, N: AsRef<str> + ?Sized + 'a>(
        self,
        wanted: &str,
        candidates: impl IntoIterator<Item = &'a N>,
    ) -> Self {
        match nearest(wanted, candidates) {
            Some(most_similar) => self.hint(format!("did you mean `{most_similar}`?")),
            None => self,
        }
    }

    /// Adds a machine-readable fact. It must never be the value of a property, because causes end up in
    /// execution histories.
    #[must_use]
    pub fn detail(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.details.insert(key.to_owned(), value.into());
        self
    }

    /// Says where in the user's documents the error is. If an inner layer has set a location already, only a missing
    /// stack or logical id is filled in, and the path stays. A combined error passes the location on to each of its
    /// errors.
    #[must_use]
    pub fn location(mut self, location: &TemplateLocation) -> Self {
        if self.is_combined() {
            let combined = std::mem::take(&mut self.0.combined);
            self.set_combined(combined.into_iter().map(|error| error.location(location)).collect());
        }
        match &mut self.0.location {
            None => self.0.location = Some(location.clone()),
            Some(known_location) => {
                if known_location.stack.is_none() {
                    known_location.stack.clone_from(&location.stack);
                }
                if known_location.logical_id.is_none() {
                    known_location.logical_id.clone_from(&location.logical_id);
                }
            }
        }
        self
    }

    pub fn code(&self) -> Code {
        self.0.code
    }

    pub fn kind(&self) -> Kind {
        self.0.code.kind()
    }

    #[must_use]
    pub fn with_code(mut self, code: Code) -> Self {
        self.0.code = code;
        self
    }

    /// Replaces the message.
    #[must_use]
    pub fn with_message(mut self, message: impl Into<String>) -> Self {
        self.0.message = message.into();
        self
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the hint that was set on this error. Without one, people see the default hint of the code, if it has
    /// one.
    pub fn hint_text(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    pub fn details(&self) -> &Map<String, Value> {
        &self.0.details
    }

    /// Returns the errors that this one combines, or else this one.
    pub fn single_errors(&self) -> &[Self] {
        if self.is_combined() { &self.0.combined } else { std::slice::from_ref(self) }
    }

    /// Returns what [`Self::location`] has set.
    pub fn template_location(&self) -> Option<&TemplateLocation> {
        self.0.location.as_ref()
    }

    /// Returns the [`Cause`] as JSON: `{code, message, hint, details}`.
    pub fn cause(&self) -> Value {
        json!(Cause::from(self))
    }

    /// Reads a document that [`cause`](Self::cause) wrote. Any other value becomes a [`Code::InternalError`]
    /// that has the value in its details.
    ///
    /// The location survives only in the message and the details. A combined error comes back as a single one, with
    /// its errors in `details.errors`.
    pub fn from_cause(cause: &Value) -> Self {
        let code = cause["code"].as_str().and_then(Code::from_name);
        let (Some(code), Some(message)) = (code, cause["message"].as_str()) else {
            return Self::new(
                Code::InternalError,
                "one of cdkd's Lambda functions failed without saying why",
            )
            .detail("cause", cause.clone());
        };

        let mut error = Self::new(code, message);
        error.0.hint = cause["hint"].as_str().map(str::to_owned);
        if let Some(details) = cause["details"].as_object() {
            error.0.details.clone_from(details);
        }
        error
    }

    /// Combines the errors of one document into one error. It has the code, the hint and the resource of the
    /// first error, and it lists all of them in `details.errors`.
    ///
    /// Returns `Ok(())` if the list is empty.
    pub fn all(errors: Vec<Error>) -> Result<()> {
        if errors.len() < 2 {
            return fail_with_first(errors);
        }

        let mut single_errors = Vec::new();
        for mut error in errors {
            if error.is_combined() {
                single_errors.append(&mut error.0.combined);
            } else {
                single_errors.push(error);
            }
        }

        let Some(first) = single_errors.first().cloned() else { return Ok(()) };
        let mut error = Error::new(first.code(), String::new());
        error.0.hint = first.0.hint;
        // The path belongs to the first error alone. The combined message names it already.
        error.0.location = first.0.location.map(|location| TemplateLocation { path: Vec::new(), ..location });
        error.set_combined(single_errors);
        Err(error)
    }

    /// Returns all values, or else all errors combined as by [`Error::all`]. A retryable error is returned
    /// alone, because then the whole step is tried again.
    pub fn collect<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<Vec<T>> {
        let mut values = Vec::new();
        let mut errors = Vec::new();
        for result in results {
            match result {
                Ok(value) => values.push(value),
                Err(error) if error.kind() == Kind::Retryable => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        Self::all(errors)?;
        Ok(values)
    }

    /// Fails with one of the errors, and drops the others instead of combining them. That is the first retryable error,
    /// so that the work is tried again as a whole, or else the first error.
    ///
    /// Returns `Ok(())` if the list is empty.
    pub fn first(mut errors: Vec<Error>) -> Result<()> {
        errors.sort_by_key(|error| error.kind() != Kind::Retryable);
        fail_with_first(errors)
    }

    fn is_combined(&self) -> bool {
        !self.0.combined.is_empty()
    }

    /// Stores the single errors, and derives the message and `details.errors` from them.
    fn set_combined(&mut self, combined: Vec<Error>) {
        let first = combined.first().map(Self::message_with_location).unwrap_or_default();
        self.0.message = format!("{first} (and {} more)", combined.len().saturating_sub(1));
        self.0.details.insert("errors".into(), combined.iter().map(Self::cause).collect());
        self.0.combined = combined;
    }

    fn hint_or_default(&self) -> Option<&str> {
        self.hint_text().or(self.code().default_hint())
    }

    fn message_with_location(&self) -> String {
        // The message of a combined error already contains the place of its first error.
        if self.is_combined() {
            return self.0.message.clone();
        }
        match &self.0.location {
            Some(location) if location != &TemplateLocation::default() => {
                format!("{} ({location})", self.0.message)
            }
            _ => self.0.message.clone(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.0.code.name(), self.message_with_location())?;
        if let Some(hint) = self.hint_or_default() {
            write!(f, "\nhint: {hint}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

fn fail_with_first(errors: Vec<Error>) -> Result<()> {
    match errors.into_iter().next() {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// Finds the candidate that is spelled most like `wanted`, for hints such as "did you mean `Topic`?".
pub fn nearest<'a, N: AsRef<str> + ?Sized + 'a>(
    wanted: &str,
    candidates: impl IntoIterator<Item = &'a N>,
) -> Option<&'a str> {
    // The score goes from 0 for nothing in common to 1 for equal texts.
    const MIN_SCORE: f64 = 0.75;

    let wanted = wanted.to_lowercase();
    let mut best = None;
    let mut best_score = MIN_SCORE;
    for candidate in candidates {
        let candidate: &'a str = candidate.as_ref();
        let score = strsim::jaro_winkler(&wanted, &candidate.to_lowercase());
        if score >= best_score {
            best = Some(candidate);
            best_score = score;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_says_what_happened_to_whom_and_how_to_fix_it() {
        let location = TemplateLocation::stack("Web").at("Queue").down("Resources").down("Queue");
        let error = Error::new(Code::UnresolvedReference, "`Ref` names `Topicc`, which the template lacks")
            .hint("did you mean `Topic`?")
            .location(&location);
        let cause = error.cause();
        assert_eq!(
            cause,
            json!({
                "code": "UnresolvedReference",
                "message": "`Ref` names `Topicc`, which the template lacks (stack `Web`, resource `Queue`, at `Resources.Queue`)",
                "hint": "did you mean `Topic`?",
                "details": {"stack": "Web", "logicalId": "Queue", "path": "Resources.Queue"},
            })
        );
        assert_eq!(Error::from_cause(&cause).cause(), cause);
    }

    #[test]
    fn a_temporary_fault_says_to_try_again_unless_it_has_its_own_hint() {
        let throttled = Error::new(Code::Throttled, "m");
        assert!(Cause::from(&throttled).hint.unwrap().ends_with("try again"));
        assert!(throttled.to_string().ends_with("try again"));

        assert_eq!(throttled.hint("h").cause()["hint"], "h");
        assert_eq!(Cause::from(&Error::new(Code::InvalidTemplate, "m")).hint, None);
    }

    #[test]
    fn all_errors_of_a_document_are_reported_together() {
        assert!(Error::all(vec![]).is_ok());
        let one = Error::new(Code::InvalidTemplate, "a");
        assert_eq!(Error::all(vec![one.clone()]), Err(one.clone()));
        let both = Error::all(vec![one, Error::new(Code::InvalidIntrinsic, "b")]).unwrap_err();
        assert_eq!(both.code(), Code::InvalidTemplate);
        assert_eq!(both.message(), "a (and 1 more)");
        assert_eq!(both.details()["errors"][1]["code"], "InvalidIntrinsic");
    }

    #[test]
    fn what_may_pass_by_itself_comes_first() {
        let error = |code: Code| Error::new(code, code.name());
        let errors = vec![error(Code::InvalidTemplate), error(Code::ExportNotFound), error(Code::Throttled)];
        assert_eq!(Error::first(errors.clone()).unwrap_err().code(), Code::Throttled);
        assert_eq!(Error::first(errors[..2].to_vec()).unwrap_err().code(), Code::InvalidTemplate);
        assert_eq!(Error::first(Vec::new()), Ok(()));
    }

    #[test]
    fn nearest_suggests_only_a_similar_name() {
        assert_eq!(nearest("Topicc", ["Queue", "Topic"]), Some("Topic"));
        assert_eq!(nearest("Bucket", ["Queue", "Topic"]), None);
    }

    #[test]
    fn a_retryable_error_comes_without_the_other_errors() {
        let of = |codes: &[Code]| {
            let results = codes.iter().map(|code| Err(Error::new(*code, code.name())));
            Error::collect::<()>(results).unwrap_err()
        };
        assert_eq!(of(&[Code::InvalidTemplate, Code::Throttled]).code(), Code::Throttled);
        let two = of(&[Code::InvalidTemplate, Code::ExportNotFound]);
        assert_eq!(two.details()["errors"][1]["code"], "ExportNotFound");
        assert_eq!(Error::collect([Ok(1), Ok(2)]), Ok(vec![1, 2]));
    }
}
