//! Lists the types and settings that grant access without an IAM policy document, such as an access key or a public
//! function URL. A plan shows changes of these among its security-relevant changes.

/// For each type, the properties in which each new item grants a permission. If the list is empty, the resource itself
/// does.
const GRANTING: &[(&str, &[&str])] = &[
    ("AWS::ACMPCA::Permission", &[]),
    ("AWS::Cognito::IdentityPoolRoleAttachment", &[]),
    ("AWS::Cognito::UserPoolUserToGroupAttachment", &[]),
    ("AWS::EC2::ClientVpnAuthorizationRule", &[]),
    ("AWS::EC2::NetworkInterfacePermission", &[]),
    ("AWS::EC2::VPCEndpointServicePermissions", &[]),
    ("AWS::EKS::AccessEntry", &[]),
    ("AWS::EKS::PodIdentityAssociation", &[]),
    ("AWS::ElastiCache::SecurityGroupIngress", &[]),
    ("AWS::Events::EventBusPolicy", &["Action", "Principal"]),
    ("AWS::IAM::AccessKey", &["UserName"]),
    ("AWS::IAM::User", &["Groups", "LoginProfile"]),
    ("AWS::IAM::UserToGroupAddition", &[]),
    ("AWS::IdentityStore::GroupMembership", &[]),
    ("AWS::IoT::PolicyPrincipalAttachment", &[]),
    ("AWS::LakeFormation::DataLakeSettings", &["Admins"]),
    ("AWS::LakeFormation::Permissions", &[]),
    ("AWS::LakeFormation::PrincipalPermissions", &[]),
    ("AWS::Lambda::LayerVersionPermission", &[]),
    ("AWS::OpenSearchServerless::AccessPolicy", &[]),
    ("AWS::RAM::ResourceShare", &[]),
    ("AWS::RDS::DBSecurityGroupIngress", &[]),
    ("AWS::Redshift::ClusterSecurityGroupIngress", &[]),
    ("AWS::S3::AccessGrant", &[]),
    ("AWS::S3::Bucket", &["AccessControl"]),
    ("AWS::SSO::ApplicationAssignment", &[]),
    ("AWS::SSO::Assignment", &[]),
    ("AWS::SSO::InstanceAccessControlAttributeConfiguration", &[]),
    ("AWS::SSO::PermissionSet", &["PermissionsBoundary"]),
    ("AWS::ServiceCatalog::PortfolioPrincipalAssociation", &[]),
    ("AWS::ServiceCatalog::PortfolioShare", &[]),
    ("AWS::Signer::ProfilePermission", &[]),
    ("AWS::VerifiedPermissions::Policy", &[]),
];

/// The settings that open a resource to everybody, each as a type, a JSON pointer and the value that does so.
const OPENING: &[(&str, &str, &str)] = &[
    ("AWS::ApiGateway::Method", "/AuthorizationType", "NONE"),
    ("AWS::ApiGatewayV2::Route", "/AuthorizationType", "NONE"),
    ("AWS::Lambda::Url", "/AuthType", "NONE"),
    ("AWS::RDS::DBInstance", "/PubliclyAccessible", "true"),
    ("AWS::S3::Bucket", "/PublicAccessBlockConfiguration/BlockPublicAcls", "false"),
    ("AWS::S3::Bucket", "/PublicAccessBlockConfiguration/BlockPublicPolicy", "false"),
    ("AWS::S3::Bucket", "/PublicAccessBlockConfiguration/IgnorePublicAcls", "false"),
    ("AWS::S3::Bucket", "/PublicAccessBlockConfiguration/RestrictPublicBuckets", "false"),
];

/// Returns the settings that open a resource of a type to everybody, as JSON pointers with their values.
pub(crate) fn open_settings(type_name: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    OPENING.iter().filter(move |(name, ..)| *name == type_name).map(|(_, pointer, value)| (*pointer, *value))
}

/// Returns the properties in which each new item is a permission. An empty list means that the resource as a whole is
/// one, and `None` means that the type is not in `GRANTING`.
pub(crate) fn granting_properties(type_name: &str) -> Option<&'static [&'static str]> {
    GRANTING.iter().find(|(name, _)| *name == type_name).map(|(_, properties)| *properties)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::lookup;

    #[test]
    fn each_type_exists() {
        let unknown: Vec<_> = GRANTING.iter().filter(|(name, _)| lookup(name).is_none()).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
