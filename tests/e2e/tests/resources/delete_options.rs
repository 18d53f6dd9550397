//! A delete obeys the template, although Cloud Control gives a handler only the identifier.

use cdkd_e2e::{Stack, World, says, world, world_of_cloud_control, world_with_time_limit};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use http::Method;
use serde_json::{Value, json};

use crate::resources::lifecycle::resources::resource;
use crate::resources::single_resource_stacks::single_resource_stacks;

const NAMESPACE: &str = "AWS::RedshiftServerless::Namespace";

/// Deploys a namespace that asks for a last snapshot. Returns the question whether it exists.
fn deploy_namespace<'w>(world: &'w World, stack: &str) -> impl Fn() -> bool + 'w {
    let name = stack.to_lowercase();
    let properties = json!({ "NamespaceName": name, "FinalSnapshotName": "last" });
    world.deploy(Stack::with(stack, &json!({ "Data": resource(NAMESPACE, &properties) })));

    let request = json!({ "TypeName": NAMESPACE, "Identifier": name });
    move || world.aws.api().json(Json::CloudControl, "GetResource", &request).is_ok()
}

/// Returns the identifiers that Cloud Control lists for a type.
fn identifiers(world: &World, type_name: &str) -> Vec<String> {
    let request = json!({ "TypeName": type_name });
    let found = world.aws.api().json(Json::CloudControl, "ListResources", &request).unwrap();
    let resources = found["ResourceDescriptions"].as_array().unwrap();
    resources.iter().map(|resource| resource["Identifier"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_write_only_option_reaches_the_service() {
    let world = world_of_cloud_control();
    let name = "DeleteWindow";
    world.deploy(Stack::with(
        name,
        &json!({ "Key": resource("AWS::KMS::Key", &json!({ "PendingWindowInDays": 7 })) }),
    ));
    let request = json!({ "KeyId": world.physical_id(name, "Key") });
    world.destroy(name);

    let key = world.aws.api().json(Json::Kms, "DescribeKey", &request).unwrap()["KeyMetadata"].take();
    let days = (key["DeletionDate"].as_f64().unwrap() - key["CreationDate"].as_f64().unwrap()) / 86_400.0;
    assert!((6.0..8.0).contains(&days), "{key}");
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_resource_stays_if_its_last_snapshot_cannot_be_asked_for() {
    let world = world();
    let name = "DeleteKeeps";
    let exists = deploy_namespace(&world, name);

    let refusal = world.rule(FaultRule::on("cloudformation", "CreateChangeSet").answer(
        400,
        "ValidationError",
        "not now",
    ));
    says(&world.try_destroy(&[name]).refused("ProvisioningFailed"), &["FinalSnapshotName", "not now"]);
    assert!(exists());

    drop(refusal);
    world.destroy(name);
    assert!(!exists());
}

#[test]
fn a_delete_through_a_stack_goes_on_after_a_death() {
    let world = world_with_time_limit(15);
    for action in ["ExecuteChangeSet", "DeleteStack"] {
        let name = format!("Dies{action}");
        let exists = deploy_namespace(&world, &name);

        let death = world.rule(FaultRule::on("cloudformation", action).times(1).kill_after());
        world.destroy(&name);
        assert!(death.fired() == 1 && !exists());
        assert_eq!(single_resource_stacks(&world, &name), [""; 0]);
    }
}

#[test]
fn a_database_that_is_to_be_destroyed_leaves_no_snapshot() {
    let world = world();
    let name = "DeleteDatabases";
    let instance =
        json!({ "Engine": "postgres", "DBInstanceClass": "db.t3.micro", "AllocatedStorage": "20" });
    let mut resources = json!({
        "Instance": resource("AWS::RDS::DBInstance", &instance),
        "Cluster": resource("AWS::RDS::DBCluster", &json!({ "Engine": "aurora-postgresql" })),
    });
    for id in ["Instance", "Cluster"] {
        resources[id]["DeletionPolicy"] = json!("Delete");
    }
    let count = |kind: &str| {
        let found = world.aws.api().query(Query::Rds, &format!("Describe{kind}s"), &[]).unwrap();
        found.all(&format!("{kind}s/{kind}")).len()
    };
    let kinds = ["DBSnapshot", "DBClusterSnapshot", "DBInstance", "DBCluster"];
    let before = kinds.map(count);

    world.deploy(Stack::with(name, &resources));
    world.destroy(name);
    assert_eq!(kinds.map(count), before);
}

#[test]
fn the_options_of_a_template_take_effect_in_its_deletes() {
    const QUERY: &str = "AWS::Athena::NamedQuery";
    let world = world();
    let api = world.aws.api();
    let name = "DeleteEffects";
    let (own, last) = ("delete-effects", "delete-effects-last");
    let memory = json!({
        "ClusterName": own, "NodeType": "db.t4g.small", "ACLName": "open-access", "FinalSnapshotName": last,
    });
    let cache = json!({ "ServerlessCacheName": own, "Engine": "valkey", "FinalSnapshotName": last });
    let addon = json!({ "ClusterName": own, "AddonName": "coredns", "PreserveOnDelete": true });
    let resources = json!({
        "Namespace": resource(NAMESPACE, &json!({ "NamespaceName": own, "FinalSnapshotName": last })),
        "Memory": resource("AWS::MemoryDB::Cluster", &memory),
        "Cache": resource("AWS::ElastiCache::ServerlessCache", &cache),
        "Addon": resource("AWS::EKS::Addon", &addon),
        "Group": resource("AWS::Athena::WorkGroup", &json!({ "Name": own, "RecursiveDeleteOption": true })),
    });
    world.deploy(Stack::with(name, &resources));

    // Somebody saves a query in the work group, which the template does not know.
    let query = json!({ "WorkGroup": own, "Database": "shop", "QueryString": "SELECT 1" });
    let request = json!({ "TypeName": QUERY, "DesiredState": query.to_string() });
    let queries_before = identifiers(&world, QUERY);
    api.json(Json::CloudControl, "CreateResource", &request).unwrap();
    assert_eq!(identifiers(&world, QUERY).len(), queries_before.len() + 1);

    world.destroy(name);
    for type_name in [
        "AWS::RedshiftServerless::Snapshot",
        "AWS::MemoryDB::Snapshot",
        "AWS::ElastiCache::ServerlessCacheSnapshot",
    ] {
        let snapshots = identifiers(&world, type_name);
        assert!(snapshots.iter().any(|snapshot| snapshot.ends_with(last)), "{type_name}: {snapshots:?}");
    }
    let preserved = api.plain(Method::GET, "/_local/preserved-addons", &[]).unwrap().text();
    assert!(preserved.contains("delete-effects|coredns"), "{preserved}");
    assert_eq!(identifiers(&world, QUERY), queries_before);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_configuration_in_use_stays_until_its_template_bypasses_the_protection() {
    let world = world();
    let api = world.aws.api();
    let name = "DeleteProtected";
    let stack = |check: &str| {
        let environment =
            json!({ "ApplicationId": { "Ref": "App" }, "Name": "live", "DeletionProtectionCheck": check });
        let mut profile = environment.clone();
        profile["LocationUri"] = json!("hosted");
        let resources = json!({
            "App": resource("AWS::AppConfig::Application", &json!({ "Name": name })),
            "Environment": resource("AWS::AppConfig::Environment", &environment),
            "Profile": resource("AWS::AppConfig::ConfigurationProfile", &profile),
        });
        Stack::with(name, &resources)
    };
    world.deploy(stack("APPLY"));

    let paths = [("environments", "Environment"), ("configurationprofiles", "Profile")].map(|(kind, id)| {
        format!("/applications/{}", world.physical_id(name, id).replace('|', &format!("/{kind}/")))
    });
    let exists = |path: &String| api.rest_ok("appconfig", Method::GET, path, &[], &[]).is_ok();

    assert!(paths.iter().all(exists), "{paths:?}");

    // A client reads its configuration.
    let request = json!({
        "ApplicationIdentifier": name, "EnvironmentIdentifier": "live", "ConfigurationProfileIdentifier": "live",
    });
    let body = request.to_string();
    let response =
        api.rest_ok("appconfig", Method::POST, "/configurationsessions", &[], body.as_bytes()).unwrap();
    let session: Value = serde_json::from_str(&response.text()).unwrap();
    let token = session["InitialConfigurationToken"].as_str().unwrap();
    api.rest_ok("appconfig", Method::GET, &format!("/configuration?configuration_token={token}"), &[], &[])
        .unwrap();

    says(&world.try_destroy(&[name]).refused("ProvisioningFailed"), &["Deletion protection"]);
    assert!(paths.iter().all(exists));

    world.deploy(stack("BYPASS"));
    world.destroy(name);
    assert!(!paths.iter().any(exists));
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_cluster_of_neptune_leaves_a_snapshot_only_if_its_policy_asks_for_one() {
    const CLUSTER: &str = "AWS::Neptune::DBCluster";
    let world = world();
    let name = "DeleteGraphs";
    let clusters = [
        ("Plain", "Delete", "graph-without-snapshot", 0),
        ("Saved", "Snapshot", "graph-with-snapshot", 1),
        ("Member", "Delete", "graph-of-global-database", 0),
    ];
    let mut resources = json!({});
    for (id, policy, cluster, _) in clusters {
        resources[id] = resource(CLUSTER, &json!({ "DBClusterIdentifier": cluster }));
        resources[id]["DeletionPolicy"] = json!(policy);
    }
    resources["Member"]["Properties"]["GlobalClusterIdentifier"] = json!("graphs");
    world.deploy(Stack::with(name, &resources));
    world.destroy(name);

    for (id, _, cluster, snapshots) in clusters {
        let filter = [("DBClusterIdentifier", cluster)];
        let found = world.aws.api().query(Query::Rds, "DescribeDBClusterSnapshots", &filter).unwrap();
        assert_eq!(found.all("DBClusterSnapshots/DBClusterSnapshot").len(), snapshots, "{id}");
        assert!(!identifiers(&world, CLUSTER).contains(&cluster.to_owned()), "{id}");
    }
}
