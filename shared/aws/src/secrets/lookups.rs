//! Answers a template's lookups of values that are not secret. Start at [`LookupService::evaluate`].

use std::rc::Rc;

use cdkd_core::lifecycle::Pending;
use cdkd_core::name::Region;
use cdkd_core::run::stack::{BoundStack, StackInputs};
use cdkd_core::secrets::{dynamic_reference, reference};
use cdkd_core::state::Record;
use cdkd_core::template::{Lookup, LookupResult, Lookups};
use cdkd_core::{Code, Error, Result};

use super::CONCURRENT_READS;
use super::services::read_parameter;
use crate::Aws;
use crate::references::account::AccountResources;
use crate::settings::Settings;
use crate::tasks::concurrently;

/// Looks up the values that a template needs from the account, such as SSM parameters and availability zones.
#[derive(Clone)]
pub struct LookupService {
    pub(crate) aws: Rc<Aws>,
    pub(crate) settings: Rc<Settings>,
}

impl LookupService {
    /// Gives the parameters of a stack their values, and looks up those of SSM types. `record` is the record of the
    /// stack, and `stack_id` is its `AWS::StackId`. The answers are added to `lookups`, which the returned stack keeps
    /// for the evaluation of its template.
    ///
    /// Fails as [`StackInputs::bind`], [`BoundStack::new`] and [`Self::look_up`].
    pub async fn bind(
        &self,
        inputs: StackInputs,
        record: &Record,
        stack_id: &str,
        lookups: Lookups,
    ) -> Result<BoundStack> {
        let mut parameters = inputs.bind(record)?;
        let region = &inputs.key.region;
        self.evaluate(region, &lookups, || parameters.fill_from_ssm(&inputs.template, &lookups)).await?;
        BoundStack::new(inputs, parameters, lookups, &self.settings.account, stack_id)
    }

    /// Calls `evaluate` until it needs no further lookups. The core cannot call AWS, so an evaluation notes in `lookups` which values it
    /// lacks. These are looked up between the calls, and added to `lookups`.
    ///
    /// Fails with the error of the last call, and as [`Self::look_up`].
    pub async fn evaluate<T>(
        &self,
        region: &Region,
        lookups: &Lookups,
        mut evaluate: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        loop {
            // Only the last result is returned, because the errors of earlier calls may come from missing lookups.
            let evaluated = evaluate();
            if !self.look_up(region, lookups).await? {
                return evaluated;
            }
        }
    }

    /// Makes the lookups that the last evaluation has asked for. Returns whether there were any, because then the
    /// evaluation has to be repeated. No secret is decrypted (requirement S3).
    ///
    /// Fails with `ParameterNotFound`, which names the reference or the parameter, or if a service does not
    /// answer.
    pub async fn look_up(&self, region: &Region, lookups: &Lookups) -> Result<bool> {
        let asked = lookups.take_unanswered();
        let reads = asked.iter().map(|lookup| self.answer_unless_missing(region, lookup, lookups));
        let answers = Error::collect(concurrently(CONCURRENT_READS, reads).await)?;
        lookups.extend(answers.into_iter().flatten());
        Ok(!asked.is_empty())
    }

    /// Looks up the `{{resolve:ssm:…}}` references for which the last evaluation has asked. Returns whether there were
    /// any.
    ///
    /// `provision` uses this instead of `look_up`. All other lookups, such as availability zones, have to be in its
    /// plan already. A missing SSM parameter is always an error here, even if `lookups` allows missing parameters.
    ///
    /// Fails as [`Self::look_up`], and with `InternalError` if the evaluation has asked for anything else.
    pub async fn look_up_references(&self, region: &Region, lookups: &Lookups) -> Result<bool> {
        let asked = lookups.take_unanswered();
        let has_lookups = !asked.is_empty();
        for lookup in asked {
            let Lookup::Token(text) = &lookup else {
                let message = format!("the plan lacks a value that the template looks up: {lookup:?}");
                return Err(Error::new(Code::InternalError, message));
            };
            let found = self.ssm_reference(region, text).await?;
            lookups.extend([(lookup, found)]);
        }
        Ok(has_lookups)
    }

    /// Makes one lookup, and returns it with its answer.
    ///
    /// An SSM parameter that does not exist is an error, unless `lookups` allows missing parameters. The parameter is
    /// then marked as missing in `lookups`, and the result is `None`.
    async fn answer_unless_missing(
        &self,
        region: &Region,
        lookup: &Lookup,
        lookups: &Lookups,
    ) -> Result<Option<(Lookup, LookupResult)>> {
        match self.answer_lookup(region, lookup).await {
            Ok(answer) => Ok(Some((lookup.clone(), answer))),
            Err(error) if error.code() == Code::ParameterNotFound => {
                let is_tolerated = lookups.try_mark_missing(lookup);
                if is_tolerated { Ok(None) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Makes one lookup.
    fn answer_lookup<'f>(
        &'f self,
        region: &'f Region,
        lookup: &'f Lookup,
    ) -> Pending<'f, Result<LookupResult>> {
        Box::pin(async move {
            let resources = AccountResources::new(&self.aws.config, region);
            match lookup {
                Lookup::Token(text) => self.ssm_reference(region, text).await,
                // A template parameter of an SSM type has no dynamic reference, so errors show the name instead.
                Lookup::Parameter(name) => self.ssm_parameter(region, name, name).await,
                // `Fn::GetAZs` names its own region, which need not be the region of the stack.
                Lookup::Zones(zones_region) => {
                    AccountResources::new(&self.aws.config, &zones_region.parse()?).zones().await
                }
                Lookup::All(type_name) => resources.all_of_type(type_name).await,
                Lookup::Attribute { type_name, value, attribute } => {
                    resources.attribute_of(type_name, value, attribute).await
                }
            }
        })
    }

    /// Looks up what a dynamic reference to `ssm` stands for.
    pub(crate) async fn ssm_reference(&self, region: &Region, text: &str) -> Result<LookupResult> {
        let tokens = dynamic_reference::find_all(text);
        let Some(token) = tokens.first() else { return Err(unreadable_response_error(text)) };
        // An ARN names its own region.
        let region: Region = match reference::parse(token)?.home() {
            Some(home) => home.region.parse()?,
            None => region.clone(),
        };
        self.ssm_parameter(&region, token.reference, text).await
    }

    /// Looks up an SSM parameter without decrypting it. For a `SecureString`, the answer only says that it is a secret.
    /// `token` is the text that refers to the parameter in the template, for errors.
    async fn ssm_parameter(&self, region: &Region, name: &str, token: &str) -> Result<LookupResult> {
        let decrypt = false;
        let parameter = read_parameter(&self.aws, region, name, decrypt, token).await.map_err(|error| {
            match error.code() {
                Code::SecretNotFound => error.with_code(Code::ParameterNotFound),
                _ => error,
            }
        })?;
        Ok(if parameter.is_secret() { LookupResult::Secret } else { LookupResult::Text(parameter.value) })
    }
}

fn unreadable_response_error(token: &str) -> Error {
    Error::new(
        Code::ServiceUnavailable,
        format!("the response of AWS for the secret `{token}` does not have the documented form"),
    )
    .detail("reference", token)
}
