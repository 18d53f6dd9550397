//! Prepares the templates of one stack for evaluation. Each step of a run that evaluates a template starts here.
//!
//! [`StackInputs`] has the parsed templates and the settings. [`BoundStack`] adds the values of parameters and
//! conditions. [`PlannedStack`] is a bound stack with its plan, for the steps that carry the plan out.

use std::borrow::Cow;

use indexmap::IndexMap;
use serde_json::{Map, Value};

use crate::address::StackPath;
use crate::error::Result;
use crate::name::{Account, LogicalId, RecordKey};
use crate::revision::Revision;
use crate::run::documents::config::StackConfig;
use crate::stack_plan::Plan;
use crate::state::{ProxySettings, Record};
use crate::template::{
    self, BoundParameters, Lookups, NestedStack, ParameterSources, PseudoParameters, RootStack, StackTree,
    Template, nest, parse_document,
};

/// The templates of a stack as the run uses them, and its settings in the assembly and the input.
pub struct StackInputs {
    pub key: RecordKey,
    pub config: StackConfig,
    pub template: Template,
    nested: IndexMap<LogicalId, NestedStack>,
    /// The templates by their paths, byte for byte.
    documents: IndexMap<StackPath, Vec<u8>>,
}

impl StackInputs {
    /// Parses the templates of a stack. `documents` has them by their paths, parents before their children.
    ///
    /// # Errors
    /// Returns the errors of [`Template::parse`].
    pub fn new(config: StackConfig, documents: IndexMap<StackPath, Vec<u8>>) -> Result<Self> {
        let key = RecordKey::new(config.stack.clone(), config.region.clone());
        let mut templates = IndexMap::new();
        for (path, body) in &documents {
            let stack_name = path.record_key(&key).stack;
            templates.insert(path.clone(), Template::parse(body, stack_name.as_str())?);
        }

        // The root template has the empty path. The others belong to nested stacks.
        let template = templates.shift_remove("").unwrap_or_default();
        Ok(Self { key, config, template, nested: nest(templates), documents })
    }

    /// Returns the templates by their paths, byte for byte. Parents come before their children.
    pub fn documents(&self) -> impl Iterator<Item = (&StackPath, &[u8])> {
        self.documents.iter().map(|(path, body)| (path, body.as_slice()))
    }

    /// Whether a parameter may get its previous value from the record, so that the caller has to read the record for
    /// `bind`.
    pub fn needs_record(&self) -> bool {
        // `run` has the values from the input of the run, and `manifest` those from the manifest of the assembly.
        let given = &self.config.parameters;
        self.template.parameters.iter().any(|(name, parameter)| {
            // A parameter that `is_fetched` has a type of the form `AWS::SSM::Parameter::Value<…>`.
            let may_be_recorded = !parameter.no_echo && !parameter.is_fetched();
            let is_given = given.run.contains_key(name) || given.manifest.contains_key(name);
            may_be_recorded && !is_given
        })
    }

    /// Gives the parameters their values. This collects the sources, and [`template::bind`] chooses between them
    /// (requirement T15).
    ///
    /// # Errors
    /// Returns the errors of [`template::bind`].
    pub fn bind(&self, record: &Record) -> Result<BoundParameters> {
        let as_json_values = |values: &IndexMap<String, String>| {
            values.iter().map(|(name, value)| (name.clone(), Value::String(value.clone()))).collect()
        };
        // A parameter without a given value keeps its previous one. In a rollback, that is the value of the earlier
        // revision (`restored`). Otherwise it is the recorded value, or else that of a stack whose resources move into
        // this one (`inherited`).
        let mut previous = Map::new();
        if let Some(restored) = &self.config.parameters.restored {
            previous.clone_from(restored);
        } else if !self.config.parameters.ignores_previous {
            previous.extend(self.config.parameters.inherited.clone());
            previous.extend(record.deploy().unwrap_or_default().parameters);
        }

        template::bind(
            &self.template,
            &ParameterSources {
                run: as_json_values(&self.config.parameters.run),
                manifest: as_json_values(&self.config.parameters.manifest),
                previous: previous.into_iter().collect(),
                ..ParameterSources::default()
            },
        )
    }

    fn pseudo_parameters(&self, account: &Account, stack_id: &str) -> PseudoParameters {
        let partition = self.key.region.partition();
        PseudoParameters {
            account: account.to_string(),
            region: self.key.region.to_string(),
            partition: partition.name.to_owned(),
            url_suffix: partition.url_suffix.to_owned(),
            stack_name: self.key.stack.to_string(),
            stack_id: stack_id.to_owned(),
            notification_arns: self.config.notification_arns.clone(),
        }
    }
}

/// A stack whose parameters have values, so that its templates can be evaluated.
pub struct BoundStack {
    pub inputs: StackInputs,
    pub parameters: BoundParameters,
    pub lookups: Lookups,
    pub pseudo: PseudoParameters,
    conditions: IndexMap<String, bool>,
}

impl BoundStack {
    /// Expands the loops of the template, and evaluates its conditions. `stack_id` is the `AWS::StackId`.
    ///
    /// # Errors
    /// Returns the errors of [`Template::expand`] and [`template::conditions`].
    pub fn new(
        mut inputs: StackInputs,
        parameters: BoundParameters,
        lookups: Lookups,
        account: &Account,
        stack_id: &str,
    ) -> Result<Self> {
        let pseudo = inputs.pseudo_parameters(account, stack_id);
        if let Cow::Owned(expanded) = inputs.template.expand(&parameters, &pseudo)? {
            inputs.template = expanded;
        }
        let conditions = template::conditions(&inputs.template, &parameters, &pseudo)?;
        Ok(Self { inputs, parameters, lookups, pseudo, conditions })
    }

    /// Returns the stack with its nested stacks. `stack_id` returns the `AWS::StackId` of the nested stack at
    /// a path.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::open`].
    pub fn tree(&self, stack_id: impl Fn(&StackPath) -> String) -> Result<StackTree<'_>> {
        let root = RootStack {
            key: &self.inputs.key,
            template: &self.inputs.template,
            nested: &self.inputs.nested,
            pseudo: &self.pseudo,
            parameters: &self.parameters,
            conditions: &self.conditions,
            tags: &self.inputs.config.tags,
            assets: &self.inputs.config.templates.assets,
            lookups: &self.lookups,
        };
        // The values that the templates read from other stacks are not passed in here, and so stay unknown.
        StackTree::whole_with_unknown_imports(root, stack_id)
    }

    /// Returns the *revision*: the templates and settings that the stack is deployed from. `proxy` has the settings
    /// of its proxy stack, which provides its exports to CloudFormation.
    ///
    /// # Errors
    /// Returns `InvalidTemplate` for a template that is not a JSON object.
    pub fn revision(&self, proxy: ProxySettings) -> Result<Revision> {
        let parse_template =
            |(path, body): (&StackPath, &[u8])| Ok((path.to_owned(), parse_document(body)?.into()));
        let config = &self.inputs.config;
        Ok(Revision {
            templates: self.inputs.documents().map(parse_template).collect::<Result<_>>()?,
            parameters: self.parameters.stored(),
            assets: config.templates.assets.clone(),
            tags: config.tags.clone(),
            termination_protection: config.termination_protection,
            notification_arns: config.notification_arns.clone(),
            role: config.role.clone(),
            proxy,
            app: config.app.clone(),
        })
    }
}

/// A stack with the plan that later steps carry out.
pub struct PlannedStack {
    pub plan: Plan,
    pub stack: BoundStack,
}

impl PlannedStack {
    /// Binds the stack to the parameters and lookups with which its plan was made. `stack_id` is the `AWS::StackId`.
    ///
    /// # Errors
    /// Returns the errors of [`BoundStack::new`].
    pub fn new(plan: Plan, inputs: StackInputs, account: &Account, stack_id: &str) -> Result<Self> {
        let stack =
            BoundStack::new(inputs, plan.parameters.clone(), plan.lookups.clone().into(), account, stack_id)?;
        Ok(Self { plan, stack })
    }

    /// Returns the stack with its nested stacks, which have the ids from the plan.
    ///
    /// # Errors
    /// Returns the errors of [`StackTree::open`].
    pub fn tree(&self) -> Result<StackTree<'_>> {
        self.stack.tree(|path| self.plan.nested.get(path).cloned().unwrap_or_default())
    }
}
