"""CloudFormation evaluates ``Fn::GetStackOutput``, also across regions."""

from __future__ import annotations

import json
import unittest
from typing import Any

import support

server: support.Server


def setUpModule() -> None:
    global server
    server = support.module_server()


def create(name: str, region: str, value: Any) -> dict[str, Any]:
    """Creates a stack with a topic and an output that have this value, and returns its description."""
    api = server.client("cloudformation", region_name=region)
    topic = {"Type": "AWS::SNS::Topic", "Properties": {"DisplayName": value}}
    body = {"Resources": {"Topic": topic}, "Outputs": {"Out": {"Value": value}}}
    api.create_stack(StackName=name, TemplateBody=json.dumps(body))
    return support.settled_stack(api, name)


class StackOutputs(unittest.TestCase):
    def test_an_output_is_read_in_the_region_that_the_call_names(self) -> None:
        create("source", "us-east-1", "east")
        create("source", "eu-west-1", "west")
        arguments = {"StackName": "source", "OutputName": "Out"}
        near = create("near", "eu-west-1", {"Fn::GetStackOutput": arguments})
        far = create("far", "eu-west-1", {"Fn::GetStackOutput": {**arguments, "Region": "us-east-1"}})
        self.assertEqual([stack["Outputs"][0]["OutputValue"] for stack in (near, far)], ["west", "east"])

    def test_a_read_of_a_missing_stack_fails(self) -> None:
        stack = create("lost", "us-east-1", {"Fn::GetStackOutput": {"StackName": "missing", "OutputName": "Out"}})
        self.assertEqual(stack["StackStatus"], "ROLLBACK_COMPLETE")
