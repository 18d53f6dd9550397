//! Defines [`TypeFacts`]: everything that cdkd may know about a resource type beyond its schema, grouped by the
//! question that it answers. Each group has a constant `ORDINARY` with the defaults, and the entries in `by_service`
//! override single fields.
//!
//! The *identifier* is the id by which Cloud Control finds a resource, and the *model* is what it returns for a read. A
//! *handler* is AWS's code behind Cloud Control and CloudFormation. The *command line tool* is go-to-k/cdkd, whose
//! state records cdkd takes over.

use serde_json::Value;

use super::values::{
    Conditional, DeleteOptions, Embedded, Expansion, Grant, IdentifierPart, Identifiers, IntermediateState,
    ListedResources, Naming, Properties, ServiceDelete, Suffix, ToleratedRefusal, ToolId, UnrecordedArn,
    Warning,
};
use crate::name::{Account, Region};

/// The facts about one type.
#[derive(Debug)]
pub struct TypeFacts {
    pub name: &'static str,
    pub identity: IdentityFacts,
    pub names: NameFacts,
    pub identifier: IdentifierFacts,
    pub attributes: AttributeFacts,
    pub plan: PlanFacts,
    pub request: RequestFacts,
    pub timing: TimingFacts,
    pub update: UpdateFacts,
    pub delete: DeleteFacts,
    pub drift: DriftFacts,
    pub cloudformation: CloudFormationFacts,
    pub migration: MigrationFacts,
}

pub(super) const ORDINARY: TypeFacts = TypeFacts {
    name: "",
    identity: IdentityFacts::ORDINARY,
    names: NameFacts::ORDINARY,
    identifier: IdentifierFacts::ORDINARY,
    attributes: AttributeFacts::ORDINARY,
    plan: PlanFacts::ORDINARY,
    request: RequestFacts::ORDINARY,
    timing: TimingFacts::ORDINARY,
    update: UpdateFacts::ORDINARY,
    delete: DeleteFacts::ORDINARY,
    drift: DriftFacts::ORDINARY,
    cloudformation: CloudFormationFacts::ORDINARY,
    migration: MigrationFacts::ORDINARY,
};

/// Which physical resource does a resource state stand for?
#[derive(Debug)]
pub struct IdentityFacts {
    /// Another type whose resources are the same physical resources in AWS, as a DynamoDB table is for a global table.
    pub same_as: Option<&'static str>,
    /// The properties that say which physical resource is meant, if the identifier does not. For an SNS subscription, they are its
    /// topic, protocol and endpoint.
    pub identified_by: &'static [&'static str],
    /// The properties that name a parent within which the name is unique, such as the `VpcId` of a security group. Those that are part
    /// of the identifier are not listed.
    pub name_scope: &'static [&'static str],
    /// For a type whose identifier lacks its parent: the property that names the parent, and the only parent in which Cloud Control
    /// finds resources. For example, it finds a schedule only if `GroupName` is `default` (requirement P23).
    pub scope_outside_identifier: Option<(&'static str, &'static str)>,
    /// Whether a resource is only a setting of another resource, and has no data of its own. Several resource states of
    /// a stack may stand for one attachment. For example, two bucket policies may name the same bucket.
    pub is_attachment: bool,
    /// A list property whose items are attachments, such as the `Policies` of a role.
    pub embedded: Option<Embedded>,
    /// A property that identifies the resource, and that AWS reads in several spellings.
    pub spelling: Option<Spelling>,
    /// How a resource is split into parts, if Cloud Control supports only the types of the parts. For example, an
    /// `AWS::IAM::Policy` becomes one `AWS::IAM::RolePolicy` for each of its roles.
    pub expansion: Option<&'static Expansion>,
}

impl IdentityFacts {
    pub(super) const ORDINARY: Self = Self {
        same_as: None,
        identified_by: &[],
        name_scope: &[],
        scope_outside_identifier: None,
        is_attachment: false,
        embedded: None,
        spelling: None,
        expansion: None,
    };
}

/// How does cdkd name a resource?
#[derive(Debug)]
pub struct NameFacts {
    /// Where the rule for a generated name comes from.
    pub naming: Naming,
    /// An ending that the name needs if a certain property is true, such as `.fifo` for a queue with `FifoQueue`.
    pub name_suffix: Option<Suffix>,
    /// Properties that choose another way of naming, such as `BucketNamePrefix`. If one of them is set, cdkd sets no name.
    pub named_otherwise_by: &'static [&'static str],
    /// The beginnings of names that the service reserves, in lower case, from its API reference.
    pub reserved_prefixes: &'static [&'static str],
    /// Whether CDK relies on the name having two parts, the logical id and a random text, as in CloudFormation.
    pub omits_stack: bool,
}

impl NameFacts {
    pub(super) const ORDINARY: Self = Self {
        naming: Naming::BySchema,
        name_suffix: None,
        named_otherwise_by: &[],
        reserved_prefixes: &[],
        omits_stack: false,
    };
}

/// What is the identifier by which Cloud Control finds a resource?
#[derive(Debug)]
pub struct IdentifierFacts {
    /// The text that stands for an empty part of the identifier, such as `(none)` for an empty base path.
    pub empty_identifier_part: &'static str,
    /// Computes the identifier from what `Ref` returns. This is the reverse of
    /// [`AttributeFacts::reference_of_identifier`].
    pub identifier_of_reference: Option<fn(&Account, &Region, &str) -> String>,
    /// Returns the identifier of the resource with a name, if the identifier is an ARN or a URL.
    pub identifier_of_name: Option<fn(&Account, &Region, &str) -> String>,
    /// Returns the identifier from the properties alone. In old CloudFormation stacks, the physical id of such a type
    /// is a generated text from which the identifier cannot be derived (go-to-k/cdkd issue 356).
    pub identifier_of_properties: Option<fn(&Value) -> Option<String>>,
    /// Derives a part of the identifier that is neither a property in the template nor the whole physical id. For
    /// example, the name of a Batch job definition is taken from its ARN.
    pub missing_identifier_part: Option<IdentifierPart>,
    /// The parts of the identifier that an update can change, such as the `Type` of a DNS record. The recorded physical
    /// id keeps the old values, so the current values are taken from the properties.
    pub changing_identifier: &'static [&'static str],
    /// If the identifier ends with a credential, the property that is its other part, such as the `ApiId` of an `AWS::AppSync::ApiKey`.
    /// See [`crate::schema::secret_identifier`].
    pub parent_of_credential: Option<&'static str>,
}

impl IdentifierFacts {
    pub(super) const ORDINARY: Self = Self {
        empty_identifier_part: "",
        identifier_of_reference: None,
        identifier_of_name: None,
        identifier_of_properties: None,
        missing_identifier_part: None,
        changing_identifier: &[],
        parent_of_credential: None,
    };
}

/// What do `Ref` and `Fn::GetAtt` return?
#[derive(Debug)]
pub struct AttributeFacts {
    /// The property that `Ref` returns, if that is not the identifier and the table of types lacks it. It comes from the
    /// section "Return values" of the type in the CloudFormation Template Reference.
    pub reference: Option<&'static str>,
    /// A property that may be missing, and the property that `Ref` then returns. For example, `("VpcId", "GroupName")`
    /// says that `Ref` returns the `GroupName` of a security group without a `VpcId`.
    pub reference_without: Option<(&'static str, &'static str)>,
    /// Computes what `Ref` returns from the identifier, if no property has it.
    pub reference_of_identifier: Option<fn(&str) -> Option<String>>,
    /// The attributes that have another name in `Fn::GetAtt` than in the schema, each with its path in the
    /// schema.
    pub attribute_aliases: &'static [(&'static str, &'static str)],
    /// The attributes that are secrets generated by AWS, such as the `SecretAccessKey` of an IAM access key.
    pub minted_secrets: &'static [&'static str],
    /// The attributes that name a version, and so change with each update, such as the `LatestVersionNumber` of a
    /// launch template. The entry `"Ref"` stands for the value of `Ref`.
    pub versions: &'static [&'static str],
    /// Whether the handler of an update returns the new version. If it does not, cdkd reads the resource after the
    /// update to get the attributes in `versions`.
    pub update_returns_version: bool,
    /// Attributes that every resource of the type has, although the schema lacks them or lists them only as properties.
    /// An example is the `Port` of an `AWS::DocDB::DBCluster`.
    pub more_attributes: &'static [&'static str],
    /// Attributes that a resource has only if a property has certain values.
    pub conditional_attributes: &'static [Conditional],
}

impl AttributeFacts {
    pub(super) const ORDINARY: Self = Self {
        reference: None,
        reference_without: None,
        reference_of_identifier: None,
        attribute_aliases: &[],
        minted_secrets: &[],
        versions: &[],
        update_returns_version: false,
        more_attributes: &[],
        conditional_attributes: &[],
    };
}

/// How does a plan treat a resource, and what does it show?
#[derive(Debug)]
pub struct PlanFacts {
    /// Whether cdkd skips a resource with these properties, and neither deploys nor records it.
    pub is_skipped: Option<fn(&Value) -> bool>,
    /// The reason that the warning about a skipped resource gives. Without a reason, there is no warning.
    pub skip_reason: Option<&'static str>,
    /// Checks the desired properties of a resource, and may return a warning for the plan.
    pub warning: Option<Warning>,
    /// How a resource gives permissions other than by a policy.
    pub grant: Option<Grant>,
    /// Whether a deploy can watch it as a rollback trigger.
    pub is_alarm: bool,
    /// Whether the physical id says nothing to a person, as `sg-0a1b` does. A plan then shows the logical id of a
    /// resource that has no construct path.
    pub has_unreadable_id: bool,
    /// The property with the name under which other stacks can read a resource from Parameter Store.
    pub parameter_name: Option<&'static str>,
    /// Whether a resource adds a type to the account's CloudFormation registry. Other stacks of the run may need
    /// that type.
    pub changes_registry: bool,
}

impl PlanFacts {
    pub(super) const ORDINARY: Self = Self {
        is_skipped: None,
        skip_reason: None,
        warning: None,
        grant: None,
        is_alarm: false,
        has_unreadable_id: false,
        parameter_name: None,
        changes_registry: false,
    };
}

/// How do the properties of a request differ from those of the template?
#[derive(Debug)]
pub struct RequestFacts {
    /// Whether each number and boolean in the properties is sent as a text, as the parameters of a nested stack are.
    pub gets_only_texts: bool,
    /// If one of these properties is set, the handler refuses tags.
    pub no_tags_with: &'static [&'static str],
    /// Corrects the names in the properties that CloudFormation accepts although the schema does not.
    pub correct_names: Option<fn(&mut Value)>,
    /// Removes from a model the values that the service returns in a read, but refuses in an update. Takes the model and the desired
    /// properties.
    pub drop_refused_echoes: Option<fn(&mut Value, &Value)>,
    /// Write-only properties that an update contains only if they have changed, such as the `Code` of a function. A
    /// read does not return write-only properties, so an update usually sends them all again.
    pub sent_only_if_changed: &'static [&'static str],
    /// Write-only properties that take effect again each time they are sent, such as `GenerateSecretString`. Unlike
    /// those in `sent_only_if_changed`, they do harm if an update repeats them.
    pub harmful_if_resent: &'static [&'static str],
    /// Whether an update resends even the write-only properties whose change may replace the resource. Usually cdkd
    /// avoids that, because AWS cannot see that such a property is unchanged. But a new version of an SSM document, for
    /// example, has only the attachments that the update sends.
    pub needs_write_only_again: bool,
    /// For a definition that has several forms: the prefix of their property names, and the property in which the model
    /// has it as text. For a state machine, they are `Definition` and `DefinitionString`.
    pub definition: Option<(&'static str, &'static str)>,
}

impl RequestFacts {
    pub(super) const ORDINARY: Self = Self {
        gets_only_texts: false,
        no_tags_with: &[],
        correct_names: None,
        drop_refused_echoes: None,
        sent_only_if_changed: &[],
        harmful_if_resent: &[],
        needs_write_only_again: false,
        definition: None,
    };
}

/// How long does a resource take, and what waits for it?
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct TimingFacts {
    /// About how long AWS needs for a create. For slow types it is the median from public logs of stack
    /// events.
    pub typical_seconds: u64,
    /// Whether a resource only stores the names or ARNs of the resources that it refers to, so that these need not be ready yet.
    pub only_stores_names: bool,
    /// Whether a resource forwards live requests to its target as soon as it is updated, as an API route does to a
    /// function. The function and all that it needs must be ready before that update, or the requests would fail.
    pub passes_on_requests: bool,
    /// The types that can use a resource while AWS is still working on it (requirement P30). For example, a route can
    /// lead to a NAT gateway that is still pending. With `Some`, all types with `only_stores_names` count as listed.
    /// With `None`, every dependent waits.
    pub usable_early_by: Option<&'static [&'static str]>,
    /// Whether a resource already works while AWS is still rolling it out, as a `CloudFront` distribution does. A run then does not wait
    /// for the end of its create (requirement P31).
    pub stabilizes_later: bool,
    /// Whether a resource starts EC2 instances. An instance gets no credentials if it starts before EC2 knows the role
    /// of its instance profile.
    pub starts_instances: bool,
    /// Whether AWS considers a resource in use for some time after its user was deleted. For example, a subnet still has the network
    /// interfaces of a deleted function (requirement P27).
    pub is_freed_late: bool,
    /// For how many minutes the handler of an update may work. It is `timeoutInMinutes` in the schema, whose default is 120.
    pub update_minutes: u64,
}

impl TimingFacts {
    pub(super) const ORDINARY: Self = Self {
        typical_seconds: 2,
        only_stores_names: false,
        passes_on_requests: false,
        usable_early_by: None,
        stabilizes_later: false,
        starts_instances: false,
        is_freed_late: false,
        update_minutes: 120,
    };
}

/// Can a change be made in place, and what else does it affect?
#[derive(Debug)]
pub struct UpdateFacts {
    /// Whether AWS adds statements for the delivery of logs to the `PolicyDocument`, which an update has to keep.
    pub keeps_log_delivery: bool,
    /// Properties whose change needs a new resource, although the schema does not say so.
    pub also_create_only: &'static [&'static str],
    /// Takes the old and the new properties. Returns a property whose change certainly needs a replacement, although
    /// the schema leaves that open. An example is the `KeySchema` of a table that gets another primary key.
    pub replaced_because: Option<fn(&Value, &Value) -> Option<&'static str>>,
    /// How to split a change into several updates, if AWS accepts only a part of it at once.
    pub intermediate_state: Option<IntermediateState>,
    /// Whether the service accepts an update while another is in progress, and abandons the earlier one.
    pub takes_overlapping_updates: bool,
    /// The properties whose number or version AWS never lowers, such as the `AllocatedStorage` of a database.
    pub only_grows: &'static [&'static str],
    /// The property of a secret whose change makes AWS generate a new value.
    pub generator: Option<&'static str>,
    /// For `Custom::CrossRegionExportWriter`, the JSON pointer to the names and values that it publishes in another region. Its handler
    /// refuses or ignores a new value for an existing name.
    pub regional_exports: Option<&'static str>,
    /// The stage that a deployment of an API creates or takes over, and that AWS deletes with it.
    pub served_stage: Option<ServedStage>,
    /// The lists to which other resources add items, such as the policies of a role. Cloud Control sets them
    /// as a whole.
    pub shared_lists: &'static [&'static str],
}

impl UpdateFacts {
    pub(super) const ORDINARY: Self = Self {
        keeps_log_delivery: false,
        also_create_only: &[],
        replaced_because: None,
        intermediate_state: None,
        takes_overlapping_updates: false,
        only_grows: &[],
        generator: None,
        regional_exports: None,
        served_stage: None,
        shared_lists: &[],
    };
}

/// How is a resource deleted?
#[derive(Debug)]
pub struct DeleteFacts {
    /// Whether a resource with these properties leaves a snapshot if its template has no deletion policy
    /// (CloudFormation Template Reference, "`DeletionPolicy` attribute").
    pub leaves_snapshot: Option<fn(&Value) -> bool>,
    /// Properties with which a resource leaves no snapshot, whatever its deletion policy says.
    pub no_snapshot_with: &'static [&'static str],
    /// How a resource is deleted where Cloud Control cannot do it: see [`crate::direct_calls::deletes`].
    pub service_delete: Option<ServiceDelete>,
    /// Returns the identifiers that the `service_delete` has to remove, if the physical id is not enough. For example,
    /// an `AWS::IAM::UserToGroupAddition` has one identifier for each of its users.
    pub deleted_identifiers: Option<Identifiers>,
    /// Finds parameters for the `service_delete` that Cloud Control would not send, such as those from write-only
    /// properties.
    pub delete_options: Option<DeleteOptions>,
    /// A property with which only the handler can delete the resource, such as the `GlobalClusterIdentifier` of a
    /// Neptune cluster. Through Cloud Control, the handler always takes a final snapshot. A delete without a snapshot
    /// therefore goes through a temporary stack, whose template has the deletion policy.
    pub deleted_by_handler_with: Option<&'static str>,
    /// Returns the patch that a resource with these properties needs before its service can delete it.
    pub before_delete: Option<fn(&Value) -> Option<Value>>,
    /// An error of a delete that is expected, and only causes a warning.
    pub tolerated_refusal: Option<ToleratedRefusal>,
    /// For a custom resource: the property whose effect is lost when another custom resource of the same type and target is
    /// deleted, such as the `NotificationConfiguration` of `Custom::S3BucketNotifications`.
    pub shared_setting: Option<&'static str>,
}

impl DeleteFacts {
    pub(super) const ORDINARY: Self = Self {
        leaves_snapshot: None,
        no_snapshot_with: &[],
        service_delete: None,
        deleted_identifiers: None,
        delete_options: None,
        deleted_by_handler_with: None,
        before_delete: None,
        tolerated_refusal: None,
        shared_setting: None,
    };
}

/// Which differences between AWS and the template count as drift?
#[derive(Debug)]
pub struct DriftFacts {
    /// The [shared lists](UpdateFacts::shared_lists) in which an item is drift even if the template does not set the list.
    /// For example, somebody attaches a policy to a role whose template has no `ManagedPolicyArns`.
    pub empty_by_default: &'static [&'static str],
    /// Lists to which services add items, such as the `Volumes` of an instance. An added item is no drift, but a change
    /// inside an item of the template is. [`UpdateFacts::shared_lists`] has the lists to which other resources add
    /// items.
    pub extended_by_aws: &'static [&'static str],
    /// Properties that AWS returns with more than the template has, such as the `LoadBalancerAttributes` of a load
    /// balancer. Unlike in `extended_by_aws`, an addition is ignored at any depth, and not only as a whole item.
    pub filled_by_aws: &'static [&'static str],
    /// Properties that services of AWS change by themselves, because they scale, upgrade or deploy to a resource. An
    /// example is the `DesiredCount` of an ECS service. Even a change of the template's value is no drift here.
    pub changed_by_aws: &'static [&'static str],
    /// Properties that a read always returns if they are set. If a read lacks such a property, somebody has removed it.
    pub always_returned: Properties,
    /// Whether AWS adds fields to a document that is given as a string. For most types, it returns such a string unchanged.
    pub adds_to_documents: bool,
    /// Whether AWS returns names that people have chosen in another case.
    pub changes_case_of_names: bool,
    /// A map in which AWS returns a switch in another spelling, such as `1` for `ON`.
    pub respelled_switches: Option<&'static str>,
    /// Lists in which AWS returns items that are resources of their own.
    pub listed_resources: &'static [ListedResources],
    /// Takes the properties of a resource, and returns the defaults that AWS never changes by itself, such as a
    /// function's `Timeout` of 3. Another value is drift even if the template does not set the property. An update that
    /// removes the property sends the default.
    pub fixed_defaults: Option<fn(&Value) -> Value>,
    /// Whether a revert replaces a resource to give a create-only property the current value of its secret. That is safe only if
    /// nothing is lost and nobody outside of the app knows the id, as with an ECS task definition.
    pub is_replaced_for_secrets: bool,
}

impl DriftFacts {
    pub(super) const ORDINARY: Self = Self {
        empty_by_default: &[],
        extended_by_aws: &[],
        filled_by_aws: &[],
        changed_by_aws: &[],
        always_returned: Properties::Only(&[]),
        adds_to_documents: false,
        changes_case_of_names: false,
        respelled_switches: None,
        listed_resources: &[],
        fixed_defaults: None,
        is_replaced_for_secrets: false,
    };
}

/// What does a resource need that only a CloudFormation stack can give it?
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct CloudFormationFacts {
    /// Whether the handlers need properties that Cloud Control does not pass on, so that cdkd deploys the type through
    /// CloudFormation. For example, the delete of an RDS proxy's target group needs the name of the proxy.
    pub needs_template: bool,
    /// The parts of an `UpdatePolicy` that CloudFormation carries out.
    pub update_policies: &'static [&'static str],
    /// Whether CloudFormation carries out every `CreationPolicy` and `UpdatePolicy`.
    pub acts_on_any_policy: bool,
    /// Whether a resource can wait for signals.
    pub may_wait_for_signals: bool,
    /// Whether a resource has the user data for the instances of an Auto Scaling group, as a launch template does.
    pub has_user_data_of_group: bool,
    /// A property that works only with a macro, and the prefix of that macro's name, such as `AWS::SecretsManager-`.
    pub needed_macro: Option<(&'static str, &'static str)>,
    /// Whether a resource that somebody has deleted gets another identifier when it is created again, as an EC2
    /// instance does. cdkd then cannot plan the new resource as an update of the deleted resource.
    pub is_made_again_with_new_id: bool,
}

impl CloudFormationFacts {
    pub(super) const ORDINARY: Self = Self {
        needs_template: false,
        update_policies: &[],
        acts_on_any_policy: false,
        may_wait_for_signals: false,
        has_user_data_of_group: false,
        needed_macro: None,
        is_made_again_with_new_id: false,
    };
}

/// How does a resource come from another tool, or return to CloudFormation?
#[derive(Debug)]
pub struct MigrationFacts {
    /// Whether the physical id that the command line tool has recorded is always the identifier. For such a type, the
    /// identifier must not be derived from the properties, because the tool may have changed the name that the template
    /// gives.
    pub physical_id_is_identifier: bool,
    /// The form of the physical id that only the command line tool uses. Source: `src/provisioning/providers`
    /// and `src/deployment/intrinsic-function-resolver.ts` in go-to-k/cdkd.
    pub tool_id: Option<ToolId>,
    /// Makes the ARN that Cloud Control wants, if the command line tool has not recorded it.
    pub unrecorded_arn: Option<UnrecordedArn>,
    /// Takes a physical id of CloudFormation, and returns whether cdkd has to ask EC2 for the identifier. That is so
    /// for the public address of an Elastic IP, and for the name of a security group.
    pub needs_lookup: Option<fn(&str) -> bool>,
    /// Whether CloudFormation can neither import a resource nor create it again beside the existing one.
    pub is_created_once: bool,
    /// For a type that cannot be imported: the property with its unique name. If that is not set, CloudFormation can create a second
    /// resource beside the existing one.
    pub coexists_without: Option<&'static str>,
    /// For an inline policy of IAM, the kind of identity that has it, such as the `Role` in `PutRolePolicy`.
    pub inline_policy_of: Option<&'static str>,
}

impl MigrationFacts {
    pub(super) const ORDINARY: Self = Self {
        physical_id_is_identifier: false,
        tool_id: None,
        unrecorded_arn: None,
        needs_lookup: None,
        is_created_once: false,
        coexists_without: None,
        inline_policy_of: None,
    };
}

/// The stage that the create of an API deployment points at that deployment.
#[derive(Clone, Copy, Debug)]
pub struct ServedStage {
    pub type_name: &'static str,
    /// Returns its identifier from the properties of the deployment, if these name a stage.
    pub identifier: fn(&Value) -> Option<String>,
}

/// A property for which AWS treats several spellings as the same value, such as a DNS name with or without its final
/// dot.
#[derive(Clone, Copy, Debug)]
pub struct Spelling {
    pub property: &'static str,
    /// Returns the same text for all spellings of a value. It gets an empty one if the property is missing.
    pub normalized: fn(&str) -> String,
}
