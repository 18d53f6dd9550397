//! A type of resource for each provider, and how its service is asked about it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use cdkd_e2e::{Handler, PARAMETER, World, setting, success};
use cdkd_fault_proxy::FaultRule;
use cdkd_test_support::{Archive, Json, Query, Xml};
use serde_json::{Value, json};

use crate::resources::lifecycle::resources::{malformed_policies, resource, trust};
use http::Method;

/// A resource without a name, and with a number that can be changed in place.
pub(super) trait Subject {
    /// The name of the provider in plans and journals.
    const PROVIDER: &str;
    /// The service that the provider calls, and its actions that create, update and delete.
    const SERVICE: &str;
    const ACTIONS: [&str; 3];
    const SERVICE_OF_DELETES: &str = Self::SERVICE;

    fn new(world: &World, stack: &str) -> Self;

    fn resource(&self, value: u32) -> Value;

    /// Returns a resource whose next create or update fails, if possible after the value has taken effect.
    fn failing(&self, world: &World, stack: &str, value: u32) -> Value;

    /// Returns the id and the value of each thing that was made for the resource `It` of a stack.
    fn things(&self, world: &World, stack: &str) -> Vec<(String, String)>;

    /// Deletes a thing without cdkd.
    fn remove(&self, world: &World, id: &str);
}

/// Returns the id and the value of each item whose id has the name of the stack.
fn listed(items: &[&Xml], [id, value]: [&str; 2], stack: &str) -> Vec<(String, String)> {
    let text = |item: &Xml, name: &str| item.get(name).unwrap_or_default().to_owned();
    let things = items.iter().map(|item| (text(item, id), text(item, value)));
    things.filter(|(id, _)| id.to_lowercase().contains(&stack.to_lowercase())).collect()
}

pub(super) struct Role;

impl Subject for Role {
    const PROVIDER: &str = "service";
    const SERVICE: &str = "iam";
    const ACTIONS: [&str; 3] = ["CreateRole", "UpdateRole", "DeleteRole"];

    fn new(_: &World, _: &str) -> Self {
        Self
    }

    fn resource(&self, value: u32) -> Value {
        resource(
            "AWS::IAM::Role",
            &json!({ "AssumeRolePolicyDocument": trust("lambda"), "Description": value.to_string() }),
        )
    }

    fn failing(&self, _: &World, _: &str, value: u32) -> Value {
        let mut role = self.resource(value);
        role["Properties"]["Policies"] = malformed_policies();
        role
    }

    fn things(&self, world: &World, stack: &str) -> Vec<(String, String)> {
        let found = world.aws.api().query(Query::Iam, "ListRoles", &[("MaxItems", "1000")]).unwrap();
        listed(&found.all("Roles/member"), ["RoleName", "Description"], stack)
    }

    fn remove(&self, world: &World, id: &str) {
        world.aws.api().query(Query::Iam, "DeleteRole", &[("RoleName", id)]).unwrap();
    }
}

/// A function whose value is what its code returns, or else its description.
pub(super) struct Function<const IN_CODE: bool> {
    name: String,
    role: Value,
}

pub(super) type FunctionCode = Function<true>;
pub(super) type FunctionSettings = Function<false>;

impl<const IN_CODE: bool> Subject for Function<IN_CODE> {
    const PROVIDER: &str = "service";
    const SERVICE: &str = "lambda";
    const ACTIONS: [&str; 3] = [
        "CreateFunction",
        if IN_CODE { "UpdateFunctionCode" } else { "UpdateFunctionConfiguration" },
        "DeleteResource",
    ];
    const SERVICE_OF_DELETES: &str = "cloudcontrol";

    fn new(world: &World, stack: &str) -> Self {
        let api = world.aws.api();
        let name = stack.to_lowercase();
        // A new role could not be assumed at once.
        let other = api
            .rest_ok(
                "lambda",
                Method::GET,
                "/2015-03-31/functions/cdkd-strong-ref-scan/configuration",
                &[],
                &[],
            )
            .unwrap();
        let role = serde_json::from_slice::<Value>(&other.body).unwrap()["Role"].take();
        api.create_bucket(&name).unwrap();
        for value in 1..=3 {
            let code = format!("def handler(event, context):\n    return {value}\n");
            api.put_object(
                &name,
                &value.to_string(),
                &Archive::default().file("index.py", code.into()).zip(1).unwrap(),
            )
            .unwrap();
        }
        Self { name, role }
    }

    fn resource(&self, value: u32) -> Value {
        let (code, description) = if IN_CODE { (value, 0) } else { (1, value) };
        let function = json!({
            "Code": { "S3Bucket": self.name, "S3Key": code.to_string() }, "Description": description.to_string(), "Timeout": 20,
            "Handler": "index.handler", "Runtime": "python3.13", "Role": self.role,
        });
        resource("AWS::Lambda::Function", &function)
    }

    /// Lambda takes the update, and then refuses to say whether it is live.
    fn failing(&self, world: &World, _: &str, value: u32) -> Value {
        world.aws.fault_proxy().rule(FaultRule::on("lambda", "GetFunction").nth(1).answer(
            400,
            "InvalidParameterValueException",
            "not today",
        ));
        self.resource(value)
    }

    fn things(&self, world: &World, stack: &str) -> Vec<(String, String)> {
        let api = world.aws.api();
        let listed =
            api.rest_ok("lambda", Method::GET, "/2015-03-31/functions?MaxItems=1000", &[], &[]).unwrap();
        let listed: Value = serde_json::from_slice(&listed.body).unwrap();
        let thing = |function: &Value| {
            let name = function["FunctionName"].as_str().filter(|name| name.starts_with(stack))?;
            let value = if IN_CODE {
                api.invoke(name, &json!({})).unwrap().to_string()
            } else {
                function["Description"].as_str()?.to_owned()
            };
            Some((name.to_owned(), value))
        };
        listed["Functions"].as_array().unwrap().iter().filter_map(thing).collect()
    }

    fn remove(&self, world: &World, id: &str) {
        world
            .aws
            .api()
            .rest_ok("lambda", Method::DELETE, &format!("/2015-03-31/functions/{id}"), &[], &[])
            .unwrap();
    }
}

pub(super) struct Parameter;

impl Subject for Parameter {
    const PROVIDER: &str = "cloudControl";
    const SERVICE: &str = "cloudcontrol";
    const ACTIONS: [&str; 3] = ["CreateResource", "UpdateResource", "DeleteResource"];

    fn new(_: &World, _: &str) -> Self {
        Self
    }

    fn resource(&self, value: u32) -> Value {
        setting(&json!(value.to_string()))
    }

    fn failing(&self, world: &World, stack: &str, value: u32) -> Value {
        world.fault(&json!({
            "type": PARAMETER, "match": stack, "mode": "event", "after": true,
            "error": { "HandlerErrorCode": "GeneralServiceException", "StatusMessage": "not today" },
        }));
        self.resource(value)
    }

    fn things(&self, world: &World, stack: &str) -> Vec<(String, String)> {
        let with_value = |name: String| {
            let found = world.aws.api().parameter(&name).unwrap().unwrap();
            (name, found["Value"].as_str().unwrap().to_owned())
        };
        world.parameters(&format!("{stack}-It")).into_iter().map(with_value).collect()
    }

    fn remove(&self, world: &World, id: &str) {
        world.aws.api().json(Json::Ssm, "DeleteParameter", &json!({ "Name": id })).unwrap();
    }
}

pub(super) struct Cluster {
    password: String,
}

impl Subject for Cluster {
    const PROVIDER: &str = "singleResourceStack";
    const SERVICE: &str = "cloudformation";
    const ACTIONS: [&str; 3] = ["CreateStack", "UpdateStack", "DeleteStack"];

    fn new(world: &World, stack: &str) -> Self {
        let secret = json!({ "Name": stack, "SecretString": "Correct-Horse-7" });
        world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
        Self { password: format!("{{{{resolve:secretsmanager:{stack}}}}}") }
    }

    fn resource(&self, value: u32) -> Value {
        json!({ "Type": "AWS::DocDB::DBCluster", "DeletionPolicy": "Delete", "Properties": {
            "MasterUsername": "owner", "MasterUserPassword": self.password, "BackupRetentionPeriod": value,
        } })
    }

    fn failing(&self, world: &World, stack: &str, value: u32) -> Value {
        let action = if self.things(world, stack).is_empty() { "CreateStack" } else { "UpdateStack" };
        world.aws.fault_proxy().rule(FaultRule::on(Self::SERVICE, action).nth(1).answer(
            400,
            "ValidationError",
            "not today",
        ));
        self.resource(value)
    }

    fn things(&self, world: &World, stack: &str) -> Vec<(String, String)> {
        let found = world.aws.api().query(Query::Rds, "DescribeDBClusters", &[]).unwrap();
        listed(&found.all("DBClusters/DBCluster"), ["DBClusterIdentifier", "BackupRetentionPeriod"], stack)
    }

    fn remove(&self, world: &World, id: &str) {
        let request = [("DBClusterIdentifier", id), ("SkipFinalSnapshot", "true")];
        world.aws.api().query(Query::Rds, "DeleteDBCluster", &request).unwrap();
    }
}

/// A custom resource whose handler makes a thing for each create with another `RequestId`.
pub(super) struct Custom {
    handler: Handler,
    things: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Subject for Custom {
    const PROVIDER: &str = "custom";
    const SERVICE: &str = "sns";
    const ACTIONS: [&str; 3] = ["Publish"; 3];

    fn new(world: &World, stack: &str) -> Self {
        let things = Arc::new(Mutex::new(BTreeMap::new()));
        let made = Arc::clone(&things);
        let handler = Handler::new(world, stack, move |event| {
            let id = event["PhysicalResourceId"].as_str().or_else(|| event["RequestId"].as_str())?;
            let properties = &event["ResourceProperties"];
            let mut more = json!({});
            if event["RequestType"] == "Delete" {
                made.lock().unwrap().remove(id);
            } else {
                made.lock().unwrap().insert(id.to_owned(), properties["Value"].as_str()?.to_owned());
                if properties["Fails"] == "true" {
                    more = json!({ "Status": "FAILED", "Reason": "not today" });
                }
            }
            Some(success(event, id, &more))
        });
        Self { handler, things }
    }

    fn resource(&self, value: u32) -> Value {
        resource("Custom::Thing", &json!({ "ServiceToken": self.handler.token, "Value": value }))
    }

    fn failing(&self, _: &World, _: &str, value: u32) -> Value {
        let mut thing = self.resource(value);
        thing["Properties"]["Fails"] = json!(true);
        thing
    }

    fn things(&self, _: &World, _: &str) -> Vec<(String, String)> {
        self.things.lock().unwrap().clone().into_iter().collect()
    }

    fn remove(&self, _: &World, id: &str) {
        self.things.lock().unwrap().remove(id);
    }
}
