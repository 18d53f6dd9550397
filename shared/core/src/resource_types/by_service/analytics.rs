//! What is special about the types of the services for analytics and search.

use serde_json::Value;

use crate::json::scalar;
use crate::resource_types::Service;
use crate::resource_types::{DeleteAction, Naming, ORDINARY, ServiceDelete, ToolId, TypeFacts, echoes};

pub(crate) const TYPES: &[TypeFacts] = &[
    TypeFacts { name: "AWS::DataBrew::Recipe", changes_case_of_names: true, ..ORDINARY },
    TypeFacts { name: "AWS::DataPipeline::Pipeline", attribute_aliases: &[("Id", "PipelineId")], ..ORDINARY },
    TypeFacts {
        name: "AWS::Elasticsearch::Domain",
        naming: Naming::LowerCase("DomainName", 28),
        update_policies: &["EnableVersionUpgrade"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::EMR::Cluster",
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Emr,
            action: "TerminateJobFlows",
            identifier: &["JobFlowIds"],
            snapshot: None,
            no_snapshot: None,
            describe: Some(["DescribeCluster", "ClusterId", "/Cluster/Status/State"]),
        })),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::EMR::InstanceFleetConfig", reference: Some("InstanceFleetId"), ..ORDINARY },
    TypeFacts { name: "AWS::EMR::InstanceGroupConfig", reference: Some("InstanceGroupId"), ..ORDINARY },
    TypeFacts { name: "AWS::Glue::Connection", reference: Some("Name"), ..ORDINARY },
    TypeFacts { name: "AWS::Glue::Crawler", naming: Naming::AnyCase("Name", 255), ..ORDINARY },
    TypeFacts {
        name: "AWS::Glue::Database",
        // The template has the name a second time, in `DatabaseInput` or `TableInput`.
        naming: Naming::Never,
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Glue::Integration", reference: Some("IntegrationArn"), ..ORDINARY },
    TypeFacts {
        name: "AWS::Glue::Job",
        drop_refused_echoes: Some(echoes::of_job),
        naming: Naming::AnyCase("Name", 255),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Glue::Table",
        // The template has the name a second time, in `DatabaseInput` or `TableInput`.
        naming: Naming::Never,
        reference: Some("Name"),
        tool_id: Some(ToolId::Parts(2, table_identifier)),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::Glue::Trigger", naming: Naming::AnyCase("Name", 255), ..ORDINARY },
    TypeFacts { name: "AWS::Glue::Workflow", naming: Naming::AnyCase("Name", 255), ..ORDINARY },
    TypeFacts {
        name: "AWS::KinesisFirehose::DeliveryStream",
        // It needs a part that only a create may have.
        not_sent_again: &["IcebergDestinationConfiguration"],
        filled_by_aws: &["ExtendedS3DestinationConfiguration"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::OpenSearchService::Domain",
        drop_refused_echoes: Some(echoes::of_domain),
        naming: Naming::LowerCase("DomainName", 28),
        update_policies: &["EnableVersionUpgrade"],
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Redshift::Cluster",
        naming: Naming::LowerCase("ClusterIdentifier", 63),
        attribute_aliases: &[("Id", "ClusterIdentifier")],
        service_delete: Some(ServiceDelete::Action(&DeleteAction {
            service: Service::Redshift,
            action: "DeleteCluster",
            identifier: &["ClusterIdentifier"],
            snapshot: Some("FinalClusterSnapshotIdentifier"),
            no_snapshot: None,
            describe: Some(["DescribeClusters", "ClusterIdentifier", "/Clusters/Cluster/ClusterStatus"]),
        })),
        ..ORDINARY
    },
    TypeFacts {
        name: "AWS::Redshift::ClusterParameterGroup",
        naming: Naming::LowerCase("ParameterGroupName", 255),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SageMaker::Endpoint", naming: Naming::AnyCase("EndpointName", 63), ..ORDINARY },
    TypeFacts {
        name: "AWS::SageMaker::EndpointConfig",
        naming: Naming::AnyCase("EndpointConfigName", 63),
        ..ORDINARY
    },
    TypeFacts { name: "AWS::SageMaker::Model", naming: Naming::AnyCase("ModelName", 63), ..ORDINARY },
    // Source: Amazon SageMaker API Reference, `CreateModelPackage`; aws-cdk issue 33699.
    TypeFacts { name: "AWS::SageMaker::ModelPackage", no_tags_with: &["ModelPackageGroupName"], ..ORDINARY },
];

fn table_identifier(parts: &[&str], properties: Option<&Value>) -> Option<String> {
    let [database, table] = parts else { return None };
    let property = |name: &str| properties?.get(name).and_then(scalar);
    if property("DatabaseName").as_deref() != Some(*database) {
        return None;
    }
    let catalog = property("CatalogId")?;
    Some(format!("{catalog}|{database}|{table}"))
}
