//! Types that Cloud Control does not support. CloudFormation makes each resource, in a stack that has nothing else.

use cdkd_e2e::{Handler, Stack, World, respond, success, world};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Json, Query};
use serde_json::{Value, json};

const PASSWORD: &str = "Correct-Horse-9";

/// A database with a password, and a parameter that says where it is.
fn app(name: &str, cluster: &Value) -> Stack {
    let reference = format!("{{{{resolve:secretsmanager:{name}:SecretString:password}}}}");
    let mut properties = json!({ "MasterUsername": "owner", "MasterUserPassword": reference });
    properties.as_object_mut().unwrap().extend(cluster.as_object().unwrap().clone());
    let place = json!({ "Fn::Join": [" ", [
        { "Ref": "Db" }, { "Fn::GetAtt": ["Db", "Endpoint"] }, { "Fn::GetAtt": ["Db", "Port"] },
    ]] });
    Stack::with(
        name,
        &json!({
            "Db": { "Type": "AWS::DocDB::DBCluster", "Properties": properties, "DeletionPolicy": "Snapshot",
                "UpdateReplacePolicy": "Delete" },
            "Place": { "Type": "AWS::SSM::Parameter", "Properties": {
                "Name": format!("/own/{name}"), "Type": "String", "Value": place,
            } },
        }),
    )
}

fn add_password(world: &World, name: &str) {
    let secret = json!({ "Name": name, "SecretString": json!({ "password": PASSWORD }).to_string() });
    world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
}

fn place(world: &World, name: &str) -> String {
    let found = world.aws.api().parameter(&format!("/own/{name}")).unwrap().unwrap();
    found["Value"].as_str().unwrap().to_owned()
}

/// Returns the names of the stacks that CloudFormation has for resources of a stack.
pub(crate) fn single_resource_stacks(world: &World, name: &str) -> Vec<String> {
    let found = world.aws.api().query(Query::CloudFormation, "DescribeStacks", &[]).unwrap();
    let stacks = found.all("Stacks/member").into_iter();
    let names = stacks.filter_map(|stack| stack.get("StackName")).map(str::to_owned);
    names.filter(|own| own.starts_with(&format!("cdkd-resource-{name}-"))).collect()
}

#[test]
fn a_database_that_only_cloudformation_can_make_lives_like_any_other_resource() {
    let world = world();
    world.give_up_data();
    let name = "OwnDb";
    add_password(&world, name);
    world.deploy(app(name, &json!({})));
    let db = world.physical_id(name, "Db");
    let first = place(&world, name);
    assert!(first.starts_with(&format!("{db} ")) && first.ends_with(" 27017"), "{first}");
    let stacks = single_resource_stacks(&world, name);
    assert_eq!(stacks.len(), 1, "{stacks:?}");
    assert_eq!(world.find(PASSWORD), [""; 0]);
    assert_eq!(world.deploy(app(name, &json!({}))).word(), "unchanged");

    // An update keeps the resource, and another value of a fixed property replaces it.
    world.deploy(app(name, &json!({ "BackupRetentionPeriod": 7 })));
    assert_eq!(world.physical_id(name, "Db"), db);
    assert_eq!(single_resource_stacks(&world, name), stacks);
    world.deploy(app(name, &json!({ "BackupRetentionPeriod": 7, "StorageEncrypted": true })));
    let second = place(&world, name);
    assert_ne!(second, first);
    let replaced = single_resource_stacks(&world, name);
    assert!(replaced.len() == 1 && replaced != stacks, "{replaced:?}");

    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
    world.check_not_on_record(name);
    let last = second.split(' ').next().unwrap();
    let of_last = [("DBClusterIdentifier", last)];
    let snapshots = world.aws.api().query(Query::Rds, "DescribeDBClusterSnapshots", &of_last).unwrap();
    assert_eq!(snapshots.all("DBClusterSnapshots/DBClusterSnapshot").len(), 1);
}

#[test]
fn a_private_type_is_deployed_if_the_registry_of_the_account_has_it() {
    let world = world();
    world.give_up_data();
    let name = "OwnCheck";
    let app = |kind: &str, target: &str, zone: &str| {
        Stack::with(
            name,
            &json!({
                "Check": { "Type": format!("Acme::Monitoring::{kind}"), "Properties": {
                    "Target": target, "Zone": zone,
                } },
                "Place": { "Type": "AWS::SSM::Parameter", "Properties": {
                    "Name": format!("/own/{name}"), "Type": "String", "Value": { "Fn::GetAtt": ["Check", "ReportUrl"] },
                } },
            }),
        )
    };
    world.deploy(app("Check", "https://example.com", "a"));
    let check = world.physical_id(name, "Check");
    assert_eq!(place(&world, name), format!("https://checks.example.com/{check}"));
    assert_eq!(
        world.find(&format!("token-{check}")),
        [""; 0],
        "an attribute that may be a secret is not stored"
    );
    assert_eq!(world.deploy(app("Check", "https://example.com", "a")).word(), "unchanged");
    world.deploy(app("Check", "https://example.com/other", "a"));
    assert_eq!(world.physical_id(name, "Check"), check);

    // Only the registry knows that another zone needs a new resource. The old one is deleted at the end of the deploy.
    world.deploy(app("Check", "https://example.com/other", "b"));
    let replaced = world.physical_id(name, "Check");
    assert_ne!(replaced, check);
    assert_eq!(place(&world, name), format!("https://checks.example.com/{replaced}"));
    assert_eq!(single_resource_stacks(&world, name).len(), 1);

    let cause = world.try_deploy(app("Chekc", "https://example.com", "b")).refused("UnsupportedResourceType");
    assert_eq!(cause["details"]["type"], "Acme::Monitoring::Chekc");
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_long_schema_of_appsync_is_deployed() {
    let world = world();
    let name = "OwnSchema";
    let app = |fields: usize| {
        let fields: Vec<String> = (0..fields).map(|number| format!("  field{number}: String\n")).collect();
        Stack::with(
            name,
            &json!({
                "Api": { "Type": "AWS::AppSync::GraphQLApi", "Properties": {
                    "Name": "own-schema", "AuthenticationType": "API_KEY",
                } },
                "Schema": { "Type": "AWS::AppSync::GraphQLSchema", "Properties": {
                    "ApiId": { "Fn::GetAtt": ["Api", "ApiId"] }, "Definition": format!("type Query {{\n{}}}\n", fields.concat()),
                } },
            }),
        )
    };
    for fields in [2, 4000] {
        world.deploy(app(fields));
        let schema = in_template(&world, &single_resource_stacks(&world, name)[0], "Schema");
        assert!(schema.to_string().contains(&format!("field{}: String", fields - 1)));
    }
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn what_cloudformation_refuses_is_rolled_back_and_a_run_may_die_at_every_request_to_it() {
    let world = world();
    for (name, action) in [("OwnCreate", "CreateStack"), ("OwnLook", "DescribeStacks")] {
        add_password(&world, name);
        let kill = world.rule(FaultRule::on("cloudformation", action).nth(1).kill_after());
        world.deploy(app(name, &json!({})));
        assert_eq!((kill.fired(), single_resource_stacks(&world, name).len()), (1, 1), "{action}");
    }
    let name = "OwnCreate";
    let before = place(&world, name);
    {
        let kill = world.rule(FaultRule::on("cloudformation", "UpdateStack").nth(1).kill_after());
        world.deploy(app(name, &json!({ "BackupRetentionPeriod": 7 })));
        assert_eq!(kill.fired(), 1);
    }
    assert_eq!(place(&world, name), before);

    // CloudFormation says why, and nothing is left.
    let taken = json!({ "DBClusterIdentifier": before.split(' ').next() });
    add_password(&world, "OwnTaken");
    let run = world.try_deploy(app("OwnTaken", &taken));
    let cause = run.refused("ProvisioningFailed");
    assert!(cause.to_string().contains("already exists"), "{cause}");
    assert_eq!(single_resource_stacks(&world, "OwnTaken"), [""; 0]);
    {
        let kill = world.rule(FaultRule::on("cloudformation", "DeleteStack").nth(1).kill_after());
        world.destroy(name);
        assert_eq!(kill.fired(), 1);
    }
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

/// An alias of a function, whose traffic `CodeDeploy` shifts if there is a `policy`.
pub(crate) fn alias(name: &str, description: &str, policy: bool) -> Value {
    let role = json!({ "Type": "AWS::IAM::Role", "Properties": { "AssumeRolePolicyDocument": {
        "Version": "2012-10-17",
        "Statement": [{ "Effect": "Allow", "Principal": { "Service": "lambda.amazonaws.com" }, "Action": "sts:AssumeRole" }],
    } } });
    let mut resources = json!({
        "Role": role,
        "Fn": { "Type": "AWS::Lambda::Function", "Properties": {
            "Runtime": "python3.13", "Handler": "index.handler", "Role": { "Fn::GetAtt": ["Role", "Arn"] },
            "Code": { "ZipFile": "def handler(event, context): return 1" },
        } },
        "Version": { "Type": "AWS::Lambda::Version", "Properties": { "FunctionName": { "Ref": "Fn" } } },
        "Deployer": { "Type": "AWS::CodeDeploy::Application", "Properties": { "ComputePlatform": "Lambda" } },
        "Live": { "Type": "AWS::Lambda::Alias", "Properties": {
            "FunctionName": { "Ref": "Fn" }, "FunctionVersion": { "Fn::GetAtt": ["Version", "Version"] },
            "Name": "live", "Description": description,
        } },
        "Place": { "Type": "AWS::SSM::Parameter", "Properties": {
            "Name": format!("/own/{name}"), "Type": "String", "Value": { "Ref": "Live" },
        } },
    });
    if policy {
        resources["Live"]["UpdatePolicy"] = json!({ "CodeDeployLambdaAliasUpdate": {
            "ApplicationName": { "Ref": "Deployer" }, "DeploymentGroupName": "group",
        } });
    }
    resources
}

/// Returns the resources of [`alias`] as the local CloudFormation knows them, which has no type for the deployer.
pub(crate) fn alias_without_deployer(name: &str) -> Value {
    let mut resources = alias(name, "one", true);
    resources.as_object_mut().unwrap().remove("Deployer");
    resources["Live"]["UpdatePolicy"]["CodeDeployLambdaAliasUpdate"]["ApplicationName"] = json!("deployer");
    resources
}

/// Returns a resource as the template of its stack has it.
fn in_template(world: &World, stack: &str, logical_id: &str) -> Value {
    let found = world.aws.api().query(Query::CloudFormation, "GetTemplate", &[("StackName", stack)]).unwrap();
    let mut template: Value = serde_json::from_str(found.get("TemplateBody").unwrap()).unwrap();
    template["Resources"][logical_id].take()
}

#[test]
fn p14_codedeploy_shifts_the_traffic_of_an_alias_that_cloudformation_updates() {
    let world = world();
    let name = "Shift";
    let app = |description: &str, policy: bool| Stack::with(name, &alias(name, description, policy));
    world.deploy(app("one", true));
    assert!(place(&world, name).ends_with(":live"), "{}", place(&world, name));
    let live = world.row(name, "Live");
    assert_eq!(live["attributes"]["AliasArn"], live["physicalId"], "{live}");
    let stacks = single_resource_stacks(&world, name);
    assert_eq!(stacks.len(), 1, "{stacks:?}");
    let template = || in_template(&world, &stacks[0], "Live");
    let application = &template()["UpdatePolicy"]["CodeDeployLambdaAliasUpdate"]["ApplicationName"];
    assert_eq!(*application, world.physical_id(name, "Deployer"));
    assert_eq!(world.deploy(app("one", true)).word(), "unchanged");
    world.deploy(app("two", true));
    assert_eq!(template()["Properties"]["Description"], "two");
    // Without the policy, the alias stays where it is.
    world.deploy(app("two", false));
    assert_eq!(template().get("UpdatePolicy"), None);
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);

    // CloudFormation imports an alias that exists without such a stack. A failed deploy leaves it there, and changes nothing.
    world.deploy(app("one", false));
    let live = world.physical_id(name, "Live");
    {
        let refusal = world.rule(FaultRule::on("cloudformation", "UpdateStack").answer(
            400,
            "ValidationError",
            "not now",
        ));
        world.try_deploy(app("two", true)).refused("ProvisioningFailed");
        assert!(refusal.fired() > 0);
    }
    world.deploy(app("two", true));
    assert_eq!((world.physical_id(name, "Live"), single_resource_stacks(&world, name).len()), (live, 1));
    assert_eq!(world.deploy(app("two", true)).word(), "unchanged");
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn p14_a_cache_is_resharded_by_cloudformation_which_can_do_it_online() {
    let world = world();
    let name = "Shards";
    let app = |description: &str| {
        let properties = json!({
            "ReplicationGroupDescription": description, "Engine": "redis", "CacheNodeType": "cache.t3.micro",
            "AutomaticFailoverEnabled": true, "NumNodeGroups": 1, "ReplicasPerNodeGroup": 1,
        });
        let cache = json!({
            "Type": "AWS::ElastiCache::ReplicationGroup", "Properties": properties,
            "UpdatePolicy": { "UseOnlineResharding": true },
        });
        Stack::with(name, &json!({ "Cache": cache }))
    };
    world.deploy(app("one"));
    let cache = world.physical_id(name, "Cache");
    let stacks = single_resource_stacks(&world, name);
    world.deploy(app("two"));
    let resource = in_template(&world, &stacks[0], "Cache");
    assert_eq!(resource["UpdatePolicy"], json!({ "UseOnlineResharding": true }));
    assert_eq!(resource["Properties"]["ReplicationGroupDescription"], "two");
    assert_eq!(world.physical_id(name, "Cache"), cache);
    assert_eq!(world.deploy(app("two")).word(), "unchanged");
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn a_forgotten_resource_has_no_stack_that_could_delete_it() {
    let world = world();
    let name = "ForgetShift";
    world.deploy(Stack::with(name, &alias(name, "one", true)));
    let function = world.physical_id(name, "Live").rsplit(':').nth(1).unwrap().to_owned();
    let run = world.run("cdkd-destroy", &json!({ "stacks": [name], "retainAll": true }));
    assert_eq!(run.word(), "destroyed", "{}", run.outcome);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
    let path = format!("/2015-03-31/functions/{function}/aliases/live");
    world.aws.api().rest_ok("lambda", http::Method::GET, &path, &[], b"").unwrap();
}

#[test]
fn p14_instances_signal_the_stack_in_which_cloudformation_waits_for_them() {
    let world = world();
    let name = "Signals";
    let app = |kind: &str| {
        let command = format!("{kind}; cfn-signal --stack ${{AWS::StackName}} --resource Group");
        Stack::with(
            name,
            &json!({
                "Launch": { "Type": "AWS::EC2::LaunchTemplate", "Properties": { "LaunchTemplateData": {
                    "ImageId": "ami-12345678", "InstanceType": "t3.micro", "UserData": { "Fn::Sub": command },
                } } },
                "Group": {
                    "Type": "AWS::AutoScaling::AutoScalingGroup",
                    "Properties": {
                        "MinSize": "0", "MaxSize": "1", "AvailabilityZones": ["us-east-1a"],
                        "LaunchTemplate": {
                            "LaunchTemplateId": { "Ref": "Launch" }, "Version": { "Fn::GetAtt": ["Launch", "LatestVersionNumber"] },
                        },
                    },
                    "CreationPolicy": { "ResourceSignal": { "Count": 1, "Timeout": "PT5M" } },
                    "UpdatePolicy": { "AutoScalingRollingUpdate": { "WaitOnResourceSignals": true, "PauseTime": "PT5M" } },
                },
            }),
        )
    };
    world.deploy(app("first"));
    assert_eq!(single_resource_stacks(&world, name), ["cdkd-resource-Signals-Group"]);
    let launch = world.row(name, "Launch")["properties"]["LaunchTemplateData"]["UserData"].clone();
    assert_eq!(launch, "first; cfn-signal --stack cdkd-resource-Signals-Group --resource Group");
    let group = in_template(&world, "cdkd-resource-Signals-Group", "Group");
    assert_eq!(group["CreationPolicy"]["ResourceSignal"]["Count"], 1, "{group}");
    assert_eq!(group["UpdatePolicy"]["AutoScalingRollingUpdate"]["WaitOnResourceSignals"], true, "{group}");
    assert_eq!(group["Properties"].get("StackName"), None, "{group}");
    // Another version of the launch template updates the group in its stack.
    world.deploy(app("second"));
    assert_eq!(single_resource_stacks(&world, name), ["cdkd-resource-Signals-Group"]);
    assert_eq!(world.deploy(app("second")).word(), "unchanged");
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn p14_a_wait_condition_waits_for_the_signals_that_its_handle_gets() {
    let world = world();
    let name = "Waits";
    // What configures a server would send the signal in a real app.
    let handler = Handler::new(&world, "waits", |event| {
        let properties = &event["ResourceProperties"];
        if event["RequestType"] != "Delete" && properties["Status"] == "NONE" {
            return Some(
                json!({ "Status": "FAILED", "Reason": "no server", "PhysicalResourceId": "server" }),
            );
        }
        if event["RequestType"] != "Delete" {
            let signal = json!({
                "Status": properties["Status"], "UniqueId": "one", "Data": "ready", "Reason": "no disk left",
            });
            respond(&json!({ "ResponseURL": properties["Url"] }), &signal);
        }
        Some(success(event, "server", &json!({})))
    });
    let app = |handle: &str, status: &str, seconds: u32| {
        let resources = json!({
            handle: { "Type": "AWS::CloudFormation::WaitConditionHandle" },
            "Server": { "Type": "Custom::Server", "Properties": {
                "ServiceToken": handler.token, "Url": { "Ref": handle }, "Status": status,
            } },
            "Wait": { "Type": "AWS::CloudFormation::WaitCondition", "Properties": {
                "Handle": { "Ref": handle }, "Timeout": seconds.to_string(), "Count": 1,
            } },
            "Place": { "Type": "AWS::SSM::Parameter", "Properties": {
                "Name": format!("/own/{name}"), "Type": "String", "Value": { "Fn::GetAtt": ["Wait", "Data"] },
            } },
        });
        Stack::with(name, &resources)
    };
    world.deploy(app("First", "SUCCESS", 60));
    assert_eq!(place(&world, name), r#"{"one": "ready"}"#);
    assert_eq!(single_resource_stacks(&world, name).len(), 1);
    assert_eq!(world.deploy(app("First", "SUCCESS", 60)).word(), "unchanged");
    // CloudFormation refuses to change a wait condition, so another one looks at the same signals.
    world.deploy(app("First", "SUCCESS", 90));
    assert_eq!(single_resource_stacks(&world, name).len(), 1);

    // With another handle, the condition waits anew. Without a success, everything stays as it was.
    let before = world.row(name, "Wait");
    let cause = world.try_deploy(app("Second", "FAILURE", 60)).refused("ProvisioningFailed");
    assert!(cause.to_string().contains("no disk left"), "{cause}");
    assert_eq!(world.row(name, "Wait"), before);
    let stacks = single_resource_stacks(&world, name);
    assert!(stacks.len() == 1 && stacks[0].contains("-First-"), "{stacks:?}");
    // A deploy that fails elsewhere does not wait until the time of the condition is over, which is longer than the test waits.
    world.try_deploy(app("Silent", "NONE", 3000)).refused("ProvisioningFailed");
    let kill = world.rule(FaultRule::on("cloudformation", "UpdateStack").nth(1).kill_after());
    world.deploy(app("Third", "SUCCESS", 60));
    assert_eq!(kill.fired(), 1);
    assert_ne!(world.row(name, "Wait"), before);
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}

#[test]
fn an_access_key_is_made_and_its_secret_is_only_in_secrets_manager() {
    let world = world();
    let name = "Keys";
    let app = |serial: u32| {
        let properties = json!({ "UserName": { "Ref": "User" }, "Serial": serial });
        Stack::with(
            name,
            &json!({
                "User": { "Type": "AWS::IAM::User" },
                "Key": { "Type": "AWS::IAM::AccessKey", "Properties": properties },
                "Copy": { "Type": "AWS::SecretsManager::Secret", "Properties": {
                    "Name": "own/copy", "SecretString": { "Fn::Sub": "${Key}/${Key.SecretAccessKey}" },
                } },
            }),
        )
    };
    let copied = || {
        let found =
            world.aws.api().json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": "own/copy" }));
        let text = found.unwrap()["SecretString"].as_str().unwrap().to_owned();
        let (id, secret) = text.split_once('/').unwrap();
        (id.to_owned(), secret.to_owned())
    };
    world.deploy(app(1));
    let (id, secret) = copied();
    assert_eq!((id.as_str(), secret.len()), (world.physical_id(name, "Key").as_str(), 40));
    assert_eq!(world.find(&secret), [""; 0]);
    assert_eq!(world.deploy(app(1)).word(), "unchanged");
    // Another serial number makes another key.
    world.deploy(app(2));
    assert!(copied().0 != id && copied().1 != secret);
    world.destroy(name);
    assert_eq!(single_resource_stacks(&world, name), [""; 0]);
}
