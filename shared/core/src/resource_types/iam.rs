//! What is special about the types of IAM.

use serde_json::Value;

use super::{
    DeleteAction, Embedded, Expansion, ListedResources, Naming, ORDINARY, Properties, ServiceDelete,
    TypeFacts,
};
use crate::resource_types::Service;

pub(super) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::IAM::AccessKey",
        minted_secrets: &["SecretAccessKey"],
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Iam,
            action: "DeleteAccessKey",
            identifier: &["UserName", "AccessKeyId"],
            snapshot: None,
            no_snapshot: None,
            describe: None,
        })),
        deleted_identifiers: Some(|id, properties| {
            Some(vec![format!("{}|{id}", properties["UserName"].as_str()?)])
        }),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::Group",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::GroupPolicy",
            parent: "GroupName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        naming: Naming::AnyCase("GroupName", 128),
        shared_lists: &["ManagedPolicyArns", "Policies"],
        listed_resources: &[
            ListedResources { list: "ManagedPolicyArns", item_type: "AWS::IAM::ManagedPolicy", owner: None },
            ListedResources {
                list: "Policies",
                item_type: "AWS::IAM::GroupPolicy",
                owner: Some("GroupName"),
            },
        ],
        physical_id_is_identifier: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::GroupPolicy",
        is_attachment: true,
        inline_policy_of: Some("Group"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::InstanceProfile",
        naming: Naming::AnyCase("InstanceProfileName", 128),
        physical_id_is_identifier: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::ManagedPolicy",
        naming: Naming::AnyCase("ManagedPolicyName", 128),
        only_stores_names: true,
        shared_lists: &["Groups", "Roles", "Users"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::Policy",
        expansion: Some(&Expansion {
            targets: &[
                ("Groups", "AWS::IAM::GroupPolicy", "GroupName"),
                ("Roles", "AWS::IAM::RolePolicy", "RoleName"),
                ("Users", "AWS::IAM::UserPolicy", "UserName"),
            ],
            shared: &["PolicyName", "PolicyDocument"],
            reference: Some("PolicyName"),
        }),
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::Role",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::RolePolicy",
            parent: "RoleName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        naming: Naming::AnyCase("RoleName", 64),
        shared_lists: &["ManagedPolicyArns", "Policies"],
        always_returned: Properties::All,
        listed_resources: &[
            ListedResources { list: "ManagedPolicyArns", item_type: "AWS::IAM::ManagedPolicy", owner: None },
            ListedResources { list: "Policies", item_type: "AWS::IAM::RolePolicy", owner: Some("RoleName") },
        ],
        physical_id_is_identifier: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::RolePolicy",
        is_attachment: true,
        only_stores_names: true,
        inline_policy_of: Some("Role"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::User",
        embedded: Some(Embedded {
            list: "Policies",
            type_name: "AWS::IAM::UserPolicy",
            parent: "UserName",
            fields: &["PolicyDocument", "PolicyName"],
        }),
        naming: Naming::AnyCase("UserName", 64),
        shared_lists: &["Groups", "ManagedPolicyArns", "Policies"],
        listed_resources: &[
            ListedResources { list: "ManagedPolicyArns", item_type: "AWS::IAM::ManagedPolicy", owner: None },
            ListedResources { list: "Policies", item_type: "AWS::IAM::UserPolicy", owner: Some("UserName") },
        ],
        physical_id_is_identifier: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::UserPolicy",
        is_attachment: true,
        inline_policy_of: Some("User"),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::IAM::UserToGroupAddition",
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Iam,
            action: "RemoveUserFromGroup",
            identifier: &["GroupName", "UserName"],
            snapshot: None,
            no_snapshot: None,
            describe: None,
        })),
        deleted_identifiers: Some(memberships),
        ..ORDINARY
    },
];

/// Whether a type is one of IAM, with or without an entry.
pub fn is_of_iam(type_name: &str) -> bool {
    type_name.starts_with("AWS::IAM::")
}

fn memberships(_: &str, properties: &Value) -> Option<Vec<String>> {
    let group = properties["GroupName"].as_str()?;
    let users = properties["Users"].as_array()?.iter().filter_map(Value::as_str);
    Some(users.map(|user| format!("{group}|{user}")).collect())
}
