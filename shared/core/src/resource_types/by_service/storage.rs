//! What is special about the types of S3, of file systems and of backups.

use crate::resource_types::Service;
use crate::resource_types::{DeleteAction, Naming, ORDINARY, Properties, ServiceDelete, ToolId, TypeFacts};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::Backup::BackupPlan", versions: &["VersionId"], ..ORDINARY },
    TypeFacts {
        name: "AWS::FSx::FileSystem",
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Fsx,
            action: "DeleteFileSystem",
            identifier: &["FileSystemId"],
            snapshot: None,
            no_snapshot: None,
            describe: Some(["DescribeFileSystems", "FileSystemIds", "/FileSystems/0/Lifecycle"]),
        })),
        // Only the virtual machines in an ONTAP file system have names (cloudformation-coverage-roadmap issue
        // 1989).
        conditional_attributes: &[
            ("DNSName", Some(("FileSystemType", &["LUSTRE", "OPENZFS", "WINDOWS"]))),
            ("LustreMountName", Some(("FileSystemType", &["LUSTRE"]))),
            ("RootVolumeId", Some(("FileSystemType", &["OPENZFS"]))),
        ],
        ..ORDINARY
    },
    TypeFacts { name: "AWS::S3::AccessPoint", naming: Naming::LowerCase("Name", 50), ..ORDINARY },
    TypeFacts {
        name: "AWS::S3::Bucket",
        naming: Naming::LowerCase("BucketName", 63),
        named_otherwise_by: &["BucketNamePrefix", "BucketNamespace"],
        reserved_prefixes: &["xn-", "sthree-", "amzn-s3-demo-"],
        always_returned: Properties::All,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3::BucketPolicy",
        identifier_of_properties: Some(|policy| policy["Bucket"].as_str().map(str::to_owned)),
        is_attachment: true,
        only_stores_names: true,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Express::AccessPoint",
        // The name contains the availability zone.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::S3Express::DirectoryBucket",
        // The name contains the availability zone.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::S3Tables::Namespace", reference: Some("Namespace"), ..ORDINARY },
    TypeFacts {
        name: "AWS::S3Tables::Table",
        reference: Some("TableName"),
        // The command line tool has identifiers of parents.
        tool_id: Some(ToolId::Unrelated),
        ..ORDINARY
    },
];
