use serde_json::json;

use super::*;
use crate::assets::testing::{here, manifest, storage, table};
use crate::error::Code;

fn redirected_bucket(bucket: &str, region: Option<&str>) -> String {
    let mut destination = json!({"bucketName": bucket, "objectKey": "pre/fix/k.zip"});
    if let Some(region) = region {
        destination["region"] = json!(region);
    }
    let manifest = manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
    let location = here();
    let table = AssetRedirections::new(
        std::slice::from_ref(&manifest),
        &keys([&manifest], location.here()),
        location.here(),
        Some(&storage()),
    );
    let (bucket, key) = table.bucket_and_key(bucket, "pre/fix/k.zip", region);
    assert_eq!(key, "pre/fix/k.zip");
    assert_eq!(table.is_empty(), bucket != storage().bucket, "{bucket}");
    bucket
}

#[test]
fn a11_a15_only_default_storage_of_this_account_and_region_is_redirected() {
    let ours = "cdkd-assets-123456789012-eu-west-1";
    let table = [
        // The qualifier may be the default or another one. It may contain `-` and `_` and has at most ten
        // characters.
        ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
        ("cdk-hnb659fds-assets-123456789012-${AWS::Region}", None, ours),
        ("cdk-hnb659fds-assets-${AWS::AccountId}-eu-west-1", None, ours),
        ("cdk-hnb659fds-assets-123456789012-eu-west-1", None, ours),
        ("cdk-adhoc-v1-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
        ("cdk-a_b-c-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
        ("cdk-x-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
        ("cdk-0123456789-assets-${AWS::AccountId}-${AWS::Region}", None, ours),
        ("cdk-0123456789a-assets-1-r", None, "cdk-0123456789a-assets-1-r"),
        ("cdk--assets-123456789012-eu-west-1", None, "cdk--assets-123456789012-eu-west-1"),
        ("cdk-Abc-assets-123456789012-eu-west-1", None, "cdk-Abc-assets-123456789012-eu-west-1"),
        // The region may be written out, in upper or lower case.
        ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", Some("EU-WEST-1"), ours),
        ("cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", Some("${AWS::Region}"), ours),
        // Storage in another region or account is not redirected.
        (
            "cdk-hnb659fds-assets-${AWS::AccountId}-us-east-1",
            Some("us-east-1"),
            "cdk-hnb659fds-assets-123456789012-us-east-1",
        ),
        (
            "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}",
            Some("us-east-1"),
            "cdk-hnb659fds-assets-123456789012-eu-west-1",
        ),
        (
            "cdk-hnb659fds-assets-999999999999-${AWS::Region}",
            None,
            "cdk-hnb659fds-assets-999999999999-eu-west-1",
        ),
        // Names that a user has chosen, and those of AppStagingSynthesizer, are not redirected.
        ("my-assets", None, "my-assets"),
        ("my-${AWS::Partition}-assets", None, "my-aws-assets"),
        ("cdk-myapp-staging-123456789012-eu-west-1", None, "cdk-myapp-staging-123456789012-eu-west-1"),
        (
            "cdk-hnb659fds-assets-123456789012-eu-west-1-backup",
            None,
            "cdk-hnb659fds-assets-123456789012-eu-west-1-backup",
        ),
    ];
    for (bucket, region, expected) in table {
        assert_eq!(redirected_bucket(bucket, region), expected, "{bucket} {region:?}");
    }
}

#[test]
fn a11_destinations_of_every_synthesizer_of_cdk() {
    let ours = storage().bucket;
    let table = [
        // DefaultStackSynthesizer and CliCredentialsStackSynthesizer use the same bucket, with and
        // without a role.
        (
            json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k",
                "assumeRoleArn": "arn:${AWS::Partition}:iam::${AWS::AccountId}:role/cdk-hnb659fds-file-publishing-role"}),
            Some(ours.as_str()),
        ),
        (
            json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k"}),
            Some(ours.as_str()),
        ),
        // A role of another account does not mean that the bucket belongs to this account (A31).
        (
            json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k",
                "assumeRoleArn": "arn:aws:iam::999999999999:role/x"}),
            Some(ours.as_str()),
        ),
        // `bucketPrefix` only changes the key (A9).
        (
            json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "team/k"}),
            Some(ours.as_str()),
        ),
        // These come from AppStagingSynthesizer, from `fileAssetsBucketName`, and from a stack of another
        // account.
        (
            json!({"bucketName": "cdk-app-staging-${AWS::AccountId}-${AWS::Region}", "objectKey": "deploy-time/k"}),
            None,
        ),
        (json!({"bucketName": "team-assets", "objectKey": "k"}), None),
        (json!({"bucketName": "cdk-hnb659fds-assets-999999999999-eu-west-1", "objectKey": "k"}), None),
    ];
    let location = here();
    for (destination, expected) in table {
        let manifest = manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
        let table = AssetRedirections::new(
            std::slice::from_ref(&manifest),
            &keys([&manifest], location.here()),
            location.here(),
            Some(&storage()),
        );
        let to = &manifest.files["a"].destinations["d"];
        let (bucket, key) = table.bucket_and_key(&to.bucket, &to.key, to.access.region.as_deref());
        assert_eq!((bucket == ours, key), (expected.is_some(), to.key.clone()), "{destination}");
    }
    // BootstraplessSynthesizer has no asset manifest.
    assert!(AssetRedirections::new(&[], &Keys::default(), location.here(), Some(&storage())).is_empty());
}

#[test]
fn a11_urls_and_arns_of_every_partition_are_redirected() {
    let account: Account = "123456789012".parse().unwrap();
    for region in [
        "us-east-1",
        "cn-north-1",
        "us-gov-west-1",
        "us-iso-east-1",
        "us-isob-east-1",
        "eu-isoe-west-1",
        "us-isof-south-1",
        "eusc-de-east-1",
    ] {
        let region: Region = region.parse().unwrap();
        let partition = region.partition().name;
        let suffix = region.partition().url_suffix;
        let destination = json!({"bucketName": "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}", "objectKey": "k.zip"});
        let manifest = manifest(&json!({"a": {"source": {"path": "a"}, "destinations": {"d": destination}}}));
        let here = DeployTarget { account: &account, region: &region };
        let table = AssetRedirections::new(
            std::slice::from_ref(&manifest),
            &keys([&manifest], here),
            here,
            Some(&storage()),
        );
        let from = format!("cdk-hnb659fds-assets-123456789012-{region}");
        for form in [
            format!("https://{{}}.s3.{region}.{suffix}/k.zip"),
            format!("https://{{}}.s3-{region}.{suffix}/k.zip"),
            format!("https://s3.{region}.{suffix}/{{}}/k.zip"),
            format!("arn:{partition}:s3:::{{}}/k.zip"),
            "s3://{}/k.zip".to_owned(),
        ] {
            let moved = table.repoint(&json!(form.replace("{}", &from)));
            assert_eq!(moved, Some(json!(form.replace("{}", &storage().bucket))), "{form}");
        }
    }
}

#[test]
fn a22_without_a_marker_nothing_is_redirected() {
    let bucket = "cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}";
    let manifest = manifest(&json!({
        "a": {"source": {"path": "a"}, "destinations": {"d": {"bucketName": bucket, "objectKey": "k"}}},
    }));
    let location = here();
    let table = AssetRedirections::new(
        std::slice::from_ref(&manifest),
        &keys([&manifest], location.here()),
        location.here(),
        None,
    );
    assert!(table.is_empty());
    let address = table.bucket_and_key(bucket, "k", None);
    assert_eq!(address, ("cdk-hnb659fds-assets-123456789012-eu-west-1".to_owned(), "k".to_owned()));
    let named = json!({"Bucket": address.0});
    assert_eq!(table.audit(&named), []);
    assert_eq!(table.repoint(&named), None);
}

#[test]
fn a27_the_audit_finds_names_of_the_old_storage_except_those_left_on_purpose() {
    let bucket = "cdk-hnb659fds-assets-123456789012-eu-west-1";
    let mut table = table();
    table.keep(format!("{bucket}/latest/x.json"));
    let table: AssetRedirections = serde_json::from_value(json!(table)).unwrap();
    let value = json!({
        "Code": {"S3Bucket": bucket, "S3Key": "k"},
        "List": ["a", format!("s3://{bucket}/k.zip"), {"Deep": format!("arn:aws:s3:::{bucket}/*")}],
        "Other": format!("{bucket}-backup"),
        "Mine": format!("my-{bucket}"),
        "Dotted": format!("{bucket}.backup"),
        "Left": format!("s3://{bucket}/latest/x.json"),
        "LeftUrl": format!("https://{bucket}.s3.eu-west-1.amazonaws.com/latest/x.json?a=b"),
        "NotLeft": format!("s3://{bucket}/latest/x.json.bak"),
        "Image": "123456789012.dkr.ecr.eu-west-1.amazonaws.com/cdk-hnb659fds-container-assets-123456789012-eu-west-1:t",
    });
    let found: Vec<String> = table.audit(&value).iter().map(|finding| finding.path.join(".")).collect();
    assert_eq!(found, ["Code.S3Bucket", "List.1", "List.2.Deep", "NotLeft", "Image"]);
    let error =
        table.audit(&value)[1].error(TemplateLocation::stack("Web").at("Fn").down("Resources").down("Fn"));
    assert_eq!(error.code(), Code::UnrewrittenAssetReference);
    assert_eq!(error.details()["path"], "Resources.Fn.List.1");
    assert!(error.message().contains(bucket), "{error}");
}

#[test]
fn a29_only_names_of_the_old_storage_are_replaced_in_values_of_the_last_deploy() {
    let table = table();
    let before = json!({"Content": {"S3Bucket": "cdk-hnb659fds-assets-123456789012-eu-west-1", "S3Key": "k"}, "Size": 1});
    let moved =
        json!({"Content": {"S3Bucket": "cdkd-assets-123456789012-eu-west-1", "S3Key": "k"}, "Size": 1});
    assert_eq!(table.repoint(&before), Some(moved.clone()));
    assert_eq!(table.repoint(&moved), None);
    assert_eq!(table.repoint(&json!(["a", 1, null])), None);
}
