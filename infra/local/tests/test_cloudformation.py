"""CloudFormation: what it does otherwise than ministack."""

from __future__ import annotations

import json
import unittest
from typing import Any

from botocore.exceptions import ClientError

import support

server: support.Server


def setUpModule() -> None:
    global server
    server = support.module_server()


def template(**resources: Any) -> str:
    return json.dumps({"Resources": resources})


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.api = server.client("cloudformation")

    def settled(self, name: str) -> dict[str, Any]:
        return support.settled_stack(self.api, name)


class Stacks(Case):
    def test_a_template_has_no_null(self) -> None:
        body = template(Topic={"Type": "AWS::SNS::Topic", "Metadata": {"a": [None]}})
        for call in (self.api.create_stack, self.api.validate_template):
            name = {} if call == self.api.validate_template else {"StackName": "null"}
            with self.assertRaisesRegex(ClientError, r"\[/Resources/Topic/Metadata/a/0\] 'null' values"):
                call(TemplateBody=body, **name)

    def test_an_output_cannot_have_the_name_of_a_function(self) -> None:
        body = {"Resources": {"Topic": {"Type": "AWS::SNS::Topic"}}, "Outputs": {"Ref": {"Value": {"Ref": "Topic"}}}}
        with self.assertRaisesRegex(ClientError, "every Ref object must have a single String value"):
            self.api.create_stack(StackName="ref", TemplateBody=json.dumps(body))

    def test_a_template_is_returned_in_ascii(self) -> None:
        body = template(Topic={"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": "Grüße"}})
        for name, sent, returned in (("escaped", body, "Grüße"), ("plain", body.replace("\\u00fc\\u00df", "üß"), "Gr??e")):
            self.api.create_stack(StackName=name, TemplateBody=sent)
            self.settled(name)
            found = self.api.get_template(StackName=name)["TemplateBody"]
            self.assertEqual(found["Resources"]["Topic"]["Properties"]["DisplayName"], returned)

    def test_a_stack_from_which_others_import_stays_without_an_error(self) -> None:
        export = {"Value": "v", "Export": {"Name": "kept"}}
        body = {"Resources": {"Topic": {"Type": "AWS::SNS::Topic"}}, "Outputs": {"Kept": export}}
        self.api.create_stack(StackName="exporter", TemplateBody=json.dumps(body))
        self.settled("exporter")
        topic = {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": {"Fn::ImportValue": "kept"}}}
        self.api.create_stack(StackName="importer", TemplateBody=template(Topic=topic))
        self.settled("importer")
        self.api.delete_stack(StackName="exporter")
        self.assertEqual(self.settled("exporter")["StackStatus"], "CREATE_COMPLETE")

    def test_a_parameter_of_parameter_store_is_told_by_its_name(self) -> None:
        server.client("ssm").put_parameter(Name="/cf/latest", Type="String", Value="5")
        latest = {"Type": "AWS::SSM::Parameter::Value<String>", "Default": "/cf/latest"}
        body = {"Parameters": {"Latest": latest}, "Resources": {"Topic": {"Type": "AWS::SNS::Topic"}}}
        self.api.create_stack(StackName="latest", TemplateBody=json.dumps(body))
        self.assertEqual(self.settled("latest")["Parameters"][0]["ParameterValue"], "/cf/latest")

    def test_an_import_has_at_most_200_resources(self) -> None:
        resources = [{"ResourceType": "AWS::SNS::Topic", "LogicalResourceId": f"T{number}",
                      "ResourceIdentifier": {"TopicArn": "t"}} for number in range(201)]
        with self.assertRaisesRegex(ClientError, "less than or equal to 200"):
            self.api.create_change_set(StackName="many", ChangeSetName="c", ChangeSetType="IMPORT",
                                       ResourcesToImport=resources, TemplateBody=template())


class NestedStacks(Case):
    def nest(self, parent: str, child: dict[str, Any], body: str, **properties: Any) -> str:
        """Returns the status of the parent after the import."""
        s3 = server.client("s3")
        s3.create_bucket(Bucket="templates")
        s3.put_object(Bucket="templates", Key="child.json", Body=body.encode())
        properties["TemplateURL"] = "https://s3.amazonaws.com/templates/child.json"
        nested = {"Type": "AWS::CloudFormation::Stack", "DeletionPolicy": "Retain", "Properties": properties}
        resource = {"ResourceType": "AWS::CloudFormation::Stack", "LogicalResourceId": "Child",
                    "ResourceIdentifier": {"StackId": child["StackId"]}}
        self.api.create_change_set(
            StackName=parent, ChangeSetName="nest", ChangeSetType="IMPORT", ResourcesToImport=[resource],
            TemplateBody=template(Topic={"Type": "AWS::SNS::Topic"}, Child=nested))
        self.api.execute_change_set(StackName=parent, ChangeSetName="nest")
        status: str = self.settled(parent)["StackStatus"]
        self.api.delete_change_set(StackName=parent, ChangeSetName="nest")
        return status

    def test_a_nested_stack_exports_its_outputs(self) -> None:
        s3 = server.client("s3")
        s3.create_bucket(Bucket="exports")
        topic = {"Type": "AWS::SNS::Topic"}
        imported = {**topic, "Properties": {"DisplayName": {"Fn::ImportValue": "from-nested"}}}
        stacks: dict[str, Any] = {}
        for name, body in (("Reader", {"Resources": {"T": imported}}), ("Child", {
                "Resources": {"T": topic}, "Outputs": {"O": {"Value": "v", "Export": {"Name": "from-nested"}}}})):
            s3.put_object(Bucket="exports", Key=name, Body=json.dumps(body).encode())
            url = f"https://s3.us-east-1.amazonaws.com/exports/{name}"
            stacks[name] = {"Type": "AWS::CloudFormation::Stack", "Properties": {"TemplateURL": url}}
        stacks["Reader"]["DependsOn"] = "Child"
        self.api.create_stack(StackName="family", TemplateBody=template(**stacks))
        self.assertEqual(self.settled("family")["StackStatus"], "CREATE_COMPLETE")

    def test_a_stack_is_nested_if_the_parent_describes_it_as_it_is(self) -> None:
        body, other = template(Queue={"Type": "AWS::SQS::Queue"}), template(Queue={"Type": "AWS::SNS::Topic"})
        self.api.create_stack(StackName="child", TemplateBody=body, Tags=[{"Key": "a", "Value": "b"}])
        self.api.create_stack(StackName="parent", TemplateBody=template(Topic={"Type": "AWS::SNS::Topic"}))
        child = self.settled("child")
        self.settled("parent")
        tags = [{"Key": "a", "Value": "b"}]
        self.assertEqual(self.nest("parent", child, other, Tags=tags), "IMPORT_ROLLBACK_COMPLETE")
        self.assertEqual(self.nest("parent", child, body), "IMPORT_ROLLBACK_COMPLETE")
        self.assertEqual(self.nest("parent", child, body, Tags=tags), "IMPORT_COMPLETE")
        nested = self.api.describe_stack_resource(StackName="parent", LogicalResourceId="Child")["StackResourceDetail"]
        self.assertEqual(nested["PhysicalResourceId"], child["StackId"])


class Policies(Case):
    def test_a_policy_denies_even_new_metadata_unless_the_update_overrides_it(self) -> None:
        def policy(effect: str) -> str:
            return json.dumps({"Statement": [{"Effect": effect, "Action": "Update:*", "Principal": "*", "Resource": "*"}]})

        self.api.create_stack(StackName="frozen", TemplateBody=template(Topic={"Type": "AWS::SNS::Topic"}),
                              StackPolicyBody=policy("Deny"))
        self.settled("frozen")
        marked = template(Topic={"Type": "AWS::SNS::Topic", "Metadata": {"a": 1}})
        self.api.update_stack(StackName="frozen", TemplateBody=marked)
        self.assertEqual(self.settled("frozen")["StackStatus"], "UPDATE_ROLLBACK_COMPLETE")
        self.api.update_stack(StackName="frozen", TemplateBody=marked, StackPolicyDuringUpdateBody=policy("Allow"))
        self.assertEqual(self.settled("frozen")["StackStatus"], "UPDATE_COMPLETE")

    def test_a_protected_table_is_not_deleted_with_its_stack(self) -> None:
        table = {"KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}], "BillingMode": "PAY_PER_REQUEST",
                 "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}], "DeletionProtectionEnabled": True}
        self.api.create_stack(StackName="guarded",
                              TemplateBody=template(Table={"Type": "AWS::DynamoDB::Table", "Properties": table}))
        self.settled("guarded")
        self.api.delete_stack(StackName="guarded")
        self.assertEqual(self.settled("guarded")["StackStatus"], "DELETE_FAILED")
