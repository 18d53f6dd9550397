//! The types whose resources hold something that no deploy can bring back.

/// The first part has the types that `@aws-cdk/aws-service-spec` calls stateful, without nested stacks, whose resources count
/// one by one. The second part has further stores.
const WITH_DATA: &[&str] = &[
    "AWS::Backup::BackupVault",
    "AWS::Cognito::UserPool",
    "AWS::DocDB::DBCluster",
    "AWS::DocDB::DBInstance",
    "AWS::DynamoDB::GlobalTable",
    "AWS::DynamoDB::Table",
    "AWS::EC2::Volume",
    "AWS::EFS::FileSystem",
    "AWS::EMR::Cluster",
    "AWS::ElastiCache::CacheCluster",
    "AWS::ElastiCache::ReplicationGroup",
    "AWS::Elasticsearch::Domain",
    "AWS::FSx::FileSystem",
    "AWS::KMS::Key",
    "AWS::Kinesis::Stream",
    "AWS::Logs::LogGroup",
    "AWS::Neptune::DBCluster",
    "AWS::Neptune::DBInstance",
    "AWS::OpenSearchService::Domain",
    "AWS::Organizations::Account",
    "AWS::QLDB::Ledger",
    "AWS::RDS::DBCluster",
    "AWS::RDS::DBInstance",
    "AWS::Redshift::Cluster",
    "AWS::S3::Bucket",
    "AWS::SDB::Domain",
    "AWS::SQS::Queue",
    "AWS::SecretsManager::Secret",
    // The specification does not name these.
    "AWS::AmazonMQ::Broker",
    "AWS::Cassandra::Table",
    "AWS::CodeArtifact::Repository",
    "AWS::CodeCommit::Repository",
    "AWS::Cognito::IdentityPool",
    "AWS::DSQL::Cluster",
    "AWS::DocDBElastic::Cluster",
    "AWS::ECR::Repository",
    "AWS::ElastiCache::ServerlessCache",
    "AWS::FSx::Volume",
    "AWS::MSK::Cluster",
    "AWS::MSK::ServerlessCluster",
    "AWS::MemoryDB::Cluster",
    "AWS::NeptuneGraph::Graph",
    "AWS::OpenSearchServerless::Collection",
    "AWS::RedshiftServerless::Namespace",
    "AWS::Route53::HostedZone",
    "AWS::S3Express::DirectoryBucket",
    "AWS::S3Tables::Table",
    "AWS::S3Vectors::Index",
    "AWS::Timestream::InfluxDBInstance",
    "AWS::Timestream::Table",
];

pub fn holds_data(type_name: &str) -> bool {
    WITH_DATA.contains(&type_name)
}

/// Whether an app needs the data that a resource holds. It works as well with an empty log group, which is often named after
/// its writer and so cannot outlast that.
pub(crate) fn holds_data_of_app(type_name: &str) -> bool {
    holds_data(type_name) && type_name != "AWS::Logs::LogGroup"
}

#[cfg(test)]
mod tests {
    /// Otherwise the rollback after a failure or an alarm would find its data gone.
    #[test]
    fn no_type_with_data_is_deleted_before_its_replacement() {
        let goes_first =
            |name: &&&str| crate::schema::lookup(name).is_some_and(|schema| schema.delete_then_create);
        assert_eq!(super::WITH_DATA.iter().find(goes_first), None);
    }

    #[test]
    fn all_types_exist() {
        let unknown: Vec<_> =
            super::WITH_DATA.iter().filter(|name| !crate::schema::is_listed(name)).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
