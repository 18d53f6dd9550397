"""The handlers of CDK's own custom resources, with the code that CDK deploys."""

from __future__ import annotations

import json
import unittest
import uuid
from pathlib import Path
from typing import Any

import support
from localaws import runtimes

server: support.Server
#: The packages of the sample apps, which contain CDK and so the code of the handlers.
packages: Path
role: str


def setUpModule() -> None:
    global server, packages, role
    packages = runtimes.install_packages(support.LOCAL.parent.parent / "tests" / "apps")
    server = support.module_server()
    role = server.role("handlers")
    server.client("s3").create_bucket(Bucket="answers")


def cdk(path: str) -> str:
    """Returns the text of a file of CDK."""
    return (packages / "aws-cdk-lib" / path).read_text()


def handler_code(path: str) -> str:
    return cdk(f"custom-resource-handlers/dist/{path}")


class CustomResources(unittest.TestCase):
    def setUp(self) -> None:
        self.s3 = server.client("s3")

    def create(self, name: str, files: dict[str, str | bytes], handler: str = "index.handler",
               runtime: str = "nodejs22.x", **options: Any) -> str:
        function = server.client("lambda").create_function(**{
            "FunctionName": name, "Runtime": runtime, "Handler": handler, "Role": role, "Timeout": 60,
            "Code": {"ZipFile": support.archive(files)}, **options})
        return function["FunctionArn"]

    def request(self, function: str, kind: str, properties: dict[str, Any], **more: Any) -> dict[str, Any]:
        """Sends the event of a custom resource, and returns what the handler answered at the `ResponseURL`."""
        key = str(uuid.uuid4())
        url = self.s3.generate_presigned_url("put_object", {"Bucket": "answers", "Key": key})
        event = {"RequestType": kind, "ResponseURL": url, "RequestId": key, "LogicalResourceId": "Resource",
                 "ResourceType": "Custom::Resource",
                 "StackId": f"arn:aws:cloudformation:{support.REGION}:{support.ACCOUNT}:stack/shop/1",
                 "ResourceProperties": {"ServiceToken": function, **properties}, **more}
        result = server.client("lambda").invoke(FunctionName=function, Payload=json.dumps(event))
        self.assertNotIn("FunctionError", result, result["Payload"].read())
        found = support.wait_for(lambda: self.s3.list_objects_v2(Bucket="answers", Prefix=key).get("Contents"), 30)
        self.assertEqual(len(found), 1)
        return json.load(self.s3.get_object(Bucket="answers", Key=key)["Body"])

    def succeed(self, *arguments: Any, **more: Any) -> dict[str, Any]:
        answer = self.request(*arguments, **more)
        self.assertEqual(answer["Status"], "SUCCESS", answer)
        return answer

    def test_auto_delete_objects(self) -> None:
        own_role = server.role("auto-delete", "logs:*")
        function = self.create("auto-delete", {"index.js": handler_code("aws-s3/auto-delete-objects-handler/index.js")},
                               Role=own_role)
        self.s3.create_bucket(Bucket="doomed")
        # In an app, only the policy of the bucket allows what the handler does.
        self.s3.put_bucket_policy(Bucket="doomed", Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Principal": {"AWS": own_role},
            "Action": ["s3:PutBucketPolicy", "s3:GetBucket*", "s3:List*", "s3:DeleteObject*"],
            "Resource": ["arn:aws:s3:::doomed", "arn:aws:s3:::doomed/*"]}]}))
        self.s3.put_bucket_versioning(Bucket="doomed", VersioningConfiguration={"Status": "Enabled"})
        self.s3.put_bucket_tagging(Bucket="doomed", Tagging={"TagSet": [
            {"Key": "aws-cdk:auto-delete-objects", "Value": "true"}]})
        for name in ("a", "a", "folder/b"):
            self.s3.put_object(Bucket="doomed", Key=name, Body=b"x")
        properties = {"BucketName": "doomed"}
        created = self.succeed(function, "Create", properties)
        self.succeed(function, "Delete", properties, PhysicalResourceId=created["PhysicalResourceId"])
        self.assertNotIn("Versions", self.s3.list_object_versions(Bucket="doomed"))
        self.s3.delete_bucket(Bucket="doomed")

    def test_restrict_default_security_group(self) -> None:
        function = self.create("restrict", {
            "index.js": handler_code("aws-ec2/restrict-default-security-group-handler/index.js"),
            "__entrypoint__.js": handler_code("core/nodejs-entrypoint-handler/index.js")}, "__entrypoint__.handler")
        ec2 = server.client("ec2")
        vpc = ec2.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]

        def group() -> dict[str, Any]:
            return ec2.describe_security_groups(Filters=[
                {"Name": "vpc-id", "Values": [vpc]},
                {"Name": "group-name", "Values": ["default"]}])["SecurityGroups"][0]

        properties = {"DefaultSecurityGroupId": group()["GroupId"], "Account": support.ACCOUNT}
        self.assertTrue(group()["IpPermissionsEgress"])
        created = self.succeed(function, "Create", properties)
        self.assertEqual((group()["IpPermissions"], group()["IpPermissionsEgress"]), ([], []))
        self.succeed(function, "Delete", properties, PhysicalResourceId=created["PhysicalResourceId"])
        self.assertTrue(group()["IpPermissions"] and group()["IpPermissionsEgress"])

    def test_log_retention(self) -> None:
        function = self.create("retention", {"index.js": handler_code("aws-logs/log-retention-handler/index.js")})
        properties = {"LogGroupName": "/aws/lambda/kept", "RetentionInDays": "7", "RemovalPolicy": "destroy"}
        created = self.succeed(function, "Create", properties)

        def groups() -> dict[str, int]:
            found = server.client("logs").describe_log_groups(logGroupNamePrefix="/aws/lambda/")["logGroups"]
            return {group["logGroupName"]: group.get("retentionInDays") for group in found}

        self.assertEqual((groups()["/aws/lambda/kept"], groups()["/aws/lambda/retention"]), (7, 1))
        self.succeed(function, "Delete", properties, PhysicalResourceId=created["PhysicalResourceId"])
        self.assertNotIn("/aws/lambda/kept", groups())

    def test_exports_to_another_region(self) -> None:
        name, away = "/cdk/exports/Consumer/Topic", "eu-west-1"
        entrypoint = {"__entrypoint__.js": handler_code("core/nodejs-entrypoint-handler/index.js")}
        writer, reader = (
            self.create(f"export-{kind}", {
                "index.js": cdk(f"core/lib/dist/core/cross-region-ssm-{kind}-handler/index.js"), **entrypoint},
                "__entrypoint__.handler", Role=server.role(
                    f"export-{kind}", actions, f"arn:aws:ssm:{away}:{support.ACCOUNT}:parameter/cdk/exports/*"))
            for kind, actions in (
                ("writer", ["ssm:DeleteParameters", "ssm:ListTagsForResource", "ssm:GetParameters",
                            "ssm:PutParameter"]),
                ("reader", ["ssm:AddTagsToResource", "ssm:RemoveTagsFromResource", "ssm:GetParameters"])))
        ssm = server.client("ssm", region_name=away)
        written = {"WriterProps": {"region": away, "exports": {name: "arn:aws:sns:us-east-1:123456789012:news"}}}
        read = {"ReaderProps": {"region": away, "prefix": "Consumer", "imports": {name: "{{resolve:ssm:x}}"}}}
        export = self.succeed(writer, "Create", written)
        self.assertEqual(ssm.get_parameter(Name=name)["Parameter"]["Value"], "arn:aws:sns:us-east-1:123456789012:news")
        imported = self.succeed(reader, "Create", read)
        tags = ssm.list_tags_for_resource(ResourceType="Parameter", ResourceId=name)["TagList"]
        self.assertEqual(tags, [{"Key": "aws-cdk:strong-ref:Consumer", "Value": "true"}])
        self.succeed(reader, "Delete", read, PhysicalResourceId=imported["PhysicalResourceId"])
        self.succeed(writer, "Delete", written, PhysicalResourceId=export["PhysicalResourceId"])
        self.assertEqual(ssm.get_parameters(Names=[name])["Parameters"], [])

    def test_auto_delete_images(self) -> None:
        ecr, name = server.client("ecr"), "doomed-images"
        arn = ecr.create_repository(repositoryName=name, tags=[
            {"Key": "aws-cdk:auto-delete-images", "Value": "true"}])["repository"]["repositoryArn"]
        function = self.create("auto-delete-images", {
            "index.js": handler_code("aws-ecr/auto-delete-images-handler/index.js")}, Role=server.role(
            "auto-delete-images", ["ecr:BatchDeleteImage", "ecr:DescribeRepositories", "ecr:ListImages",
                                   "ecr:ListTagsForResource"], arn))
        self.succeed(function, "Delete", {"RepositoryName": name}, PhysicalResourceId=name)

    def test_trigger(self) -> None:
        called = self.create("called", {"index.py": "def run(event, context):\n    pass"}, "index.run", "python3.13")
        function = self.create("trigger", {
            "index.js": handler_code("triggers/lambda/index.js"),
            "__entrypoint__.js": handler_code("core/nodejs-entrypoint-handler/index.js")}, "__entrypoint__.handler")
        self.succeed(function, "Create", {"HandlerArn": called, "InvocationType": "RequestResponse", "Timeout": "60000",
                                          "ExecuteOnHandlerChange": "true"})
        logs = server.client("logs").filter_log_events(logGroupName="/aws/lambda/called")["events"]
        self.assertIn("START RequestId", "".join(event["message"] for event in logs))

    def test_sdk_call(self) -> None:
        function = self.create("sdk-call", {
            "index.js": handler_code("custom-resources/aws-custom-resource-handler/index.js")})
        server.client("ssm").put_parameter(Name="/greeting", Type="String", Value="hello")
        call = {"service": "SSM", "action": "getParameter", "parameters": {"Name": "/greeting"},
                "physicalResourceId": {"id": "greeting"}}
        for install in ("false", "true"):
            with self.subTest(InstallLatestAwsSdk=install):
                created = self.succeed(function, "Create", {
                    "Create": json.dumps(call), "InstallLatestAwsSdk": install})
                self.assertEqual(created["Data"]["Parameter.Value"], "hello")
                self.assertEqual(created["PhysicalResourceId"], "greeting")

    def test_sdk_call_in_a_stack(self) -> None:
        function = self.create("sdk-call-in-stack", {
            "index.js": handler_code("custom-resources/aws-custom-resource-handler/index.js")})
        server.client("ssm").put_parameter(Name="/farewell", Type="String", Value="bye")
        call = {"service": "SSM", "action": "getParameter", "parameters": {"Name": "/farewell"},
                "physicalResourceId": {"id": "farewell"}}
        properties = {"ServiceToken": function, "Create": json.dumps(call), "ServiceTimeout": 30}
        template = {"Resources": {"Call": {"Type": "Custom::AWS", "Properties": properties}},
                    "Outputs": {"Value": {"Value": {"Fn::GetAtt": ["Call", "Parameter.Value"]}}}}
        cloudformation = server.client("cloudformation")
        cloudformation.create_stack(StackName="sdk-call", TemplateBody=json.dumps(template))
        outputs = support.wait_for(
            lambda: cloudformation.describe_stacks(StackName="sdk-call")["Stacks"][0].get("Outputs"), 30)
        self.assertEqual(outputs[0]["OutputValue"], "bye")

    def test_bucket_deployment(self) -> None:
        lambda_ = server.client("lambda")
        self.s3.create_bucket(Bucket="assets")
        self.s3.put_object(Bucket="assets", Key="layer.zip",
                           Body=(packages / "@aws-cdk/asset-awscli-v1/lib/layer.zip").read_bytes())
        layer = lambda_.publish_layer_version(LayerName="awscli", Content={
            "S3Bucket": "assets", "S3Key": "layer.zip"})["LayerVersionArn"]
        function = self.create("deployment", {
            "index.py": handler_code("aws-s3-deployment/bucket-deployment-handler/index.py")}, runtime="python3.13",
            Layers=[layer])
        self.s3.create_bucket(Bucket="website")
        self.s3.put_object(Bucket="website", Key="old.html", Body=b"old")
        self.s3.put_object(Bucket="assets", Key="site.zip", Body=support.archive({
            "index.html": "<h1>TITLE</h1>", "images/dot.svg": "<svg/>"}))
        properties = {"SourceBucketNames": ["assets"], "SourceObjectKeys": ["site.zip"],
                      "DestinationBucketName": "website", "SourceMarkers": [{"TITLE": "Welcome"}],
                      "Prune": "true", "RetainOnDelete": "false"}
        created = self.succeed(function, "Create", properties)
        found = {item["Key"] for item in self.s3.list_objects_v2(Bucket="website")["Contents"]}
        self.assertEqual(found, {"index.html", "images/dot.svg"})
        page = self.s3.get_object(Bucket="website", Key="index.html")
        self.assertEqual((page["Body"].read(), page["ContentType"]), (b"<h1>Welcome</h1>", "text/html"))
        self.succeed(function, "Delete", properties, PhysicalResourceId=created["PhysicalResourceId"])
        self.assertNotIn("Contents", self.s3.list_objects_v2(Bucket="website"))

    def test_bucket_notifications(self) -> None:
        function = self.create("notifications", {
            "index.py": handler_code("aws-s3/notifications-resource-handler/index.py")}, runtime="python3.13")
        self.s3.create_bucket(Bucket="uploads")
        queue = server.client("sqs").create_queue(QueueName="uploads")["QueueUrl"]
        arn = server.client("sqs").get_queue_attributes(
            QueueUrl=queue, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        server.client("sqs").set_queue_attributes(QueueUrl=queue, Attributes={"Policy": json.dumps({
            "Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": {"Service": "s3.amazonaws.com"},
                                                    "Action": "sqs:SendMessage", "Resource": arn}]})})
        properties = {"BucketName": "uploads", "Managed": "false", "NotificationConfiguration": {
            "QueueConfigurations": [{"Events": ["s3:ObjectCreated:*"], "QueueArn": arn}]}}
        created = self.succeed(function, "Create", properties)
        configured = self.s3.get_bucket_notification_configuration(Bucket="uploads")["QueueConfigurations"]
        self.assertEqual([item["QueueArn"] for item in configured], [arn])
        self.succeed(function, "Delete", properties, PhysicalResourceId=created["PhysicalResourceId"])
        self.assertFalse(
            self.s3.get_bucket_notification_configuration(Bucket="uploads").get("QueueConfigurations"))

    def test_inline_code_has_the_response_module(self) -> None:
        control = server.client("cloudcontrol")
        for runtime, code in (("python3.13", """
import cfnresponse
def handler(event, context):
    cfnresponse.send(event, context, cfnresponse.SUCCESS, {"Said": "hi"}, "mine")
"""), ("nodejs22.x", """
const response = require("cfn-response");
exports.handler = (event, context) => {
  response.send(event, context, response.SUCCESS, { Said: "hi" }, "mine");
};
""")):
            with self.subTest(runtime):
                state = {"FunctionName": f"inline-{runtime[:4]}", "Runtime": runtime, "Handler": "index.handler",
                         "Role": role, "Code": {"ZipFile": code}}
                token = control.create_resource(TypeName="AWS::Lambda::Function", DesiredState=json.dumps(
                    state))["ProgressEvent"]["RequestToken"]
                support.wait_for(lambda: control.get_resource_request_status(
                    RequestToken=token)["ProgressEvent"]["OperationStatus"] == "SUCCESS")
                answer = self.succeed(state["FunctionName"], "Create", {})
                self.assertEqual((answer["PhysicalResourceId"], answer["Data"]), ("mine", {"Said": "hi"}))

    def test_provider_framework_waits_until_complete(self) -> None:
        user = {"index.js": """
            const { SSM } = require("@aws-sdk/client-ssm");
            const ssm = new SSM();
            exports.onEvent = async () => ({ PhysicalResourceId: "site", Data: { Started: "yes" } });
            exports.isComplete = async (event) => {
              const poll = { Name: "/polls", Value: "x", Type: "String", Overwrite: true };
              const { Version } = await ssm.putParameter(poll);
              if (Version < event.ResourceProperties.Polls) return { IsComplete: false };
              return { IsComplete: true, Data: { Polls: String(Version) } };
            };"""}
        variables = {"USER_ON_EVENT_FUNCTION_ARN": self.create("user-event", user, "index.onEvent"),
                     "USER_IS_COMPLETE_FUNCTION_ARN": self.create("user-complete", user, "index.isComplete")}
        folder = packages / "aws-cdk-lib/custom-resources/lib/provider-framework/runtime"
        framework = {file.name: file.read_bytes() for file in folder.glob("*.js")}
        complete, timeout = (self.create(f"framework-{name}", framework, f"framework.{name}",
                                         Environment={"Variables": variables}) for name in ("isComplete", "onTimeout"))
        waiter = server.client("stepfunctions").create_state_machine(
            name="waiter", roleArn=role, definition=json.dumps({
                "StartAt": "framework-isComplete-task", "States": {
                    "framework-isComplete-task": {
                        "End": True, "Type": "Task", "Resource": complete, "Retry": [{
                            "ErrorEquals": ["States.ALL"], "IntervalSeconds": 1, "MaxAttempts": 3, "BackoffRate": 1}],
                        "Catch": [{"ErrorEquals": ["States.ALL"], "Next": "framework-onTimeout-task"}]},
                    "framework-onTimeout-task": {"End": True, "Type": "Task", "Resource": timeout}}}))
        event = self.create("framework-onEvent", framework, "framework.onEvent", Environment={"Variables": {
            **variables, "WAITER_STATE_MACHINE_ARN": waiter["stateMachineArn"]}})
        answer = self.succeed(event, "Create", {"Polls": "3"})
        self.assertEqual((answer["PhysicalResourceId"], answer["Data"]), ("site", {"Started": "yes", "Polls": "3"}))
        answer = self.request(event, "Create", {"Polls": "100"})
        self.assertEqual((answer["Status"], answer["Reason"]), ("FAILED", "Operation timed out"))
