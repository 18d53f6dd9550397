//! Facts that the schemas do not give about the resource types of the services for analytics and search. Other modules
//! look them up with [`facts`](crate::resource_types::facts).
//!
//! Each entry sets only the fields in which its type differs from the defaults (`ORDINARY`). [`TypeFacts`] explains the
//! fields. The `migration` facts translate the physical ids of the command line tool go-to-k/cdkd, whose state records
//! cdkd takes over.

use serde_json::Value;

use crate::json::scalar;
use crate::resource_types::Service;
use crate::resource_types::{
    AttributeFacts, CloudFormationFacts, DeleteAction, DeleteFacts, DriftFacts, MigrationFacts, NameFacts,
    Naming, ORDINARY, RequestFacts, ServiceDelete, ToolId, TypeFacts, echoes,
};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts {
        name: "AWS::DataBrew::Recipe",
        drift: DriftFacts { changes_case_of_names: true, ..DriftFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::DataPipeline::Pipeline",
        attributes: AttributeFacts { attribute_aliases: &[("Id", "PipelineId")], ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Elasticsearch::Domain",
        names: NameFacts { naming: Naming::LowerCase("DomainName", 28), ..NameFacts::ORDINARY },
        cloudformation: CloudFormationFacts {
            update_policies: &["EnableVersionUpgrade"],
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EMR::Cluster",
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DeleteAction {
                service: Service::Emr,
                action: "TerminateJobFlows",
                identifier: &["JobFlowIds"],
                snapshot: None,
                skip_snapshot_parameter: None,
                describe: Some(["DescribeCluster", "ClusterId", "/Cluster/Status/State"]),
            })),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EMR::InstanceFleetConfig",
        attributes: AttributeFacts { reference: Some("InstanceFleetId"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EMR::InstanceGroupConfig",
        attributes: AttributeFacts { reference: Some("InstanceGroupId"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Connection",
        attributes: AttributeFacts { reference: Some("Name"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Crawler",
        names: NameFacts { naming: Naming::AnyCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Database",
        names: NameFacts {
            // The template has the name a second time, in `DatabaseInput`, so cdkd must not generate another.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Integration",
        attributes: AttributeFacts { reference: Some("IntegrationArn"), ..AttributeFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Job",
        names: NameFacts { naming: Naming::AnyCase("Name", 255), ..NameFacts::ORDINARY },
        request: RequestFacts { drop_refused_echoes: Some(echoes::trim_glue_job), ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Table",
        names: NameFacts {
            // The template has the name a second time, in `TableInput`, so cdkd must not generate another.
            naming: Naming::Never,
            ..NameFacts::ORDINARY
        },
        attributes: AttributeFacts { reference: Some("Name"), ..AttributeFacts::ORDINARY },
        migration: MigrationFacts {
            tool_id: Some(ToolId::Parts(2, table_identifier)),
            ..MigrationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Trigger",
        names: NameFacts { naming: Naming::AnyCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Workflow",
        names: NameFacts { naming: Naming::AnyCase("Name", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::KinesisFirehose::DeliveryStream",
        request: RequestFacts {
            // This configuration has a required part that only a create may send.
            sent_only_if_changed: &["IcebergDestinationConfiguration"],
            ..RequestFacts::ORDINARY
        },
        drift: DriftFacts {
            filled_by_aws: &[
                "AmazonopensearchserviceDestinationConfiguration",
                "ExtendedS3DestinationConfiguration",
                "HttpEndpointDestinationConfiguration",
                "RedshiftDestinationConfiguration",
                "SplunkDestinationConfiguration",
            ],
            ..DriftFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::OpenSearchService::Domain",
        names: NameFacts { naming: Naming::LowerCase("DomainName", 28), ..NameFacts::ORDINARY },
        request: RequestFacts {
            drop_refused_echoes: Some(echoes::trim_search_domain),
            ..RequestFacts::ORDINARY
        },
        cloudformation: CloudFormationFacts {
            update_policies: &["EnableVersionUpgrade"],
            ..CloudFormationFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Redshift::Cluster",
        names: NameFacts { naming: Naming::LowerCase("ClusterIdentifier", 63), ..NameFacts::ORDINARY },
        attributes: AttributeFacts {
            attribute_aliases: &[("Id", "ClusterIdentifier")],
            ..AttributeFacts::ORDINARY
        },
        delete: DeleteFacts {
            service_delete: Some(ServiceDelete::Action(&DeleteAction {
                service: Service::Redshift,
                action: "DeleteCluster",
                identifier: &["ClusterIdentifier"],
                snapshot: Some("FinalClusterSnapshotIdentifier"),
                skip_snapshot_parameter: None,
                describe: Some(["DescribeClusters", "ClusterIdentifier", "/Clusters/Cluster/ClusterStatus"]),
            })),
            ..DeleteFacts::ORDINARY
        },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Redshift::ClusterParameterGroup",
        names: NameFacts { naming: Naming::LowerCase("ParameterGroupName", 255), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SageMaker::Endpoint",
        names: NameFacts { naming: Naming::AnyCase("EndpointName", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SageMaker::EndpointConfig",
        names: NameFacts { naming: Naming::AnyCase("EndpointConfigName", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::SageMaker::Model",
        names: NameFacts { naming: Naming::AnyCase("ModelName", 63), ..NameFacts::ORDINARY },
        ..ORDINARY
    },
    // Source: Amazon SageMaker API Reference, `CreateModelPackage`; aws-cdk issue 33699.
    TypeFacts {
        name: "AWS::SageMaker::ModelPackage",
        request: RequestFacts { no_tags_with: &["ModelPackageGroupName"], ..RequestFacts::ORDINARY },
        ..ORDINARY
    },
];

/// Converts the command line tool's `database|table` to Cloud Control's `catalog|database|table`. Only the properties
/// have the catalog, so this returns `None` if they are missing or name another database.
fn table_identifier(parts: &[&str], properties: Option<&Value>) -> Option<String> {
    let [database, table] = parts else { return None };
    let property = |name: &str| properties?.get(name).and_then(scalar);
    if property("DatabaseName").as_deref() != Some(*database) {
        return None;
    }
    let catalog = property("CatalogId")?;
    Some(format!("{catalog}|{database}|{table}"))
}
