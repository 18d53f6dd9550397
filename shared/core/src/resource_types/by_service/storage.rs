//! Facts that the schemas do not give about the resource types of S3, of file systems and of backups. Other modules
//! look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use crate::resource_types::Service;
use crate::resource_types::{
    AttributeFacts, DeleteAction, DeleteFacts, DriftFacts, IdentifierFacts, IdentityFacts, MigrationFacts,
    NameFacts, Naming, ORDINARY, Properties, ServiceDelete, TimingFacts, ToolId, TypeFacts, UpdateFacts,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::Backup::BackupPlan",
        attributes: AttributeFacts { versions: &["VersionId"], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::FSx::FileSystem",
        attributes: AttributeFacts {
            // Only the virtual machines in an ONTAP file system have names (cloudformation-coverage-roadmap issue
            // 1989).
            conditional_attributes: &[
                ("DNSName", Some(("FileSystemType", &["LUSTRE", "OPENZFS", "WINDOWS"]))),
                ("LustreMountName", Some(("FileSystemType", &["LUSTRE"]))),
                ("RootVolumeId", Some(("FileSystemType", &["OPENZFS"]))),
            ],
            ..AttributeFacts::ORDINARY
        },
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DeleteAction {
                service: Service::Fsx,
                action: "DeleteFileSystem",
                identifier: &["FileSystemId"],
                snapshot: None,
                skip_snapshot_parameter: None,
                describe: Some(["DescribeFileSystems", "FileSystemIds", "/FileSystems/0/Lifecycle"]),
            })),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3::AccessPoint",
        names: NameFacts { naming: Naming::LowerCase("Name", 50), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3::Bucket",
        names: NameFacts {
            naming: Naming::LowerCase("BucketName", 63),
            named_otherwise_by: &["BucketNamePrefix", "BucketNamespace"],
            reserved_prefixes: &["xn-", "sthree-", "amzn-s3-demo-"],
            ..NameFacts::ORDINARY
        },
        drift: DriftFacts { always_returned: Properties::All, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3::BucketPolicy",
        update: UpdateFacts { keeps_log_delivery: true, ..UpdateFacts::ORDINARY },
        identity: IdentityFacts { is_attachment: true, ..IdentityFacts::ORDINARY },
        identifier: IdentifierFacts {
            identifier_of_properties: Some(|policy| policy["Bucket"].as_str().map(str::to_owned)),
            ..IdentifierFacts::ORDINARY
        },
        timing: TimingFacts { only_stores_names: true, ..TimingFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Express::AccessPoint",
        names: NameFacts {
            // The name contains the availability zone.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Express::DirectoryBucket",
        names: NameFacts {
            // The name contains the availability zone.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Tables::Namespace",
        attributes: AttributeFacts { reference: Some("Namespace"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Tables::Table",
        attributes: AttributeFacts { reference: Some("TableName"), ..AttributeFacts::ORDINARY },
        migration: MigrationFacts {
            // The command line tool builds its id from the ids of the parents.
            tool_id: Some(ToolId::Unrelated),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
];
