"""Versions of functions and deployments of REST APIs keep what there was when they were made."""

from __future__ import annotations

import json
import unittest
import urllib.error
import urllib.request
from typing import Any

from support import Server, module_server, wait_for

server: Server


def setUpModule() -> None:
    global server
    server = module_server()


def finished(started: dict[str, Any]) -> dict[str, Any]:
    """Waits for an operation of Cloud Control, and returns its last event."""
    def last_event() -> Any:
        token = started["ProgressEvent"]["RequestToken"]
        event = server.client("cloudcontrol").get_resource_request_status(RequestToken=token)["ProgressEvent"]
        return event["OperationStatus"] != "IN_PROGRESS" and event

    return wait_for(last_event)


def try_create(kind: str, **model: Any) -> dict[str, Any]:
    api = server.client("cloudcontrol")
    return finished(api.create_resource(TypeName=f"AWS::{kind}", DesiredState=json.dumps(model)))


def create(kind: str, **model: Any) -> str:
    event = try_create(kind, **model)
    assert event["OperationStatus"] == "SUCCESS", event
    return event["Identifier"]


def update(kind: str, identifier: str, **values: Any) -> dict[str, Any]:
    patch = json.dumps([{"op": "add", "path": f"/{name}", "value": value} for name, value in values.items()])
    api = server.client("cloudcontrol")
    return finished(api.update_resource(TypeName=f"AWS::{kind}", Identifier=identifier, PatchDocument=patch))


def delete(kind: str, identifier: str) -> dict[str, Any]:
    return finished(server.client("cloudcontrol").delete_resource(TypeName=f"AWS::{kind}", Identifier=identifier))


def code(answer: int) -> dict[str, str]:
    return {"ZipFile": f"def handler(event, context): return {answer}"}


class Versions(unittest.TestCase):
    def function(self, name: str) -> str:
        return create("Lambda::Function", FunctionName=name, Role=server.role(name), Runtime="python3.13",
                      Handler="index.handler", Code=code(1))

    def test_an_alias_runs_the_code_of_its_version(self) -> None:
        def answer(qualifier: str) -> Any:
            return json.load(server.client("lambda").invoke(FunctionName=name, Qualifier=qualifier)["Payload"])

        name = self.function("aliased")
        first = create("Lambda::Version", FunctionName=name)
        alias = create("Lambda::Alias", FunctionName=name, Name="live", FunctionVersion="1")
        update("Lambda::Function", name, Code=code(2))
        self.assertEqual((answer("live"), answer("$LATEST")), (1, 2))
        self.assertEqual(update("Lambda::Alias", alias, FunctionVersion="2")["ErrorCode"], "NotFound")
        create("Lambda::Version", FunctionName=name)
        self.assertEqual(delete("Lambda::Version", first)["ErrorCode"], "ResourceConflict")
        update("Lambda::Alias", alias, FunctionVersion="2")
        self.assertEqual(answer("live"), 2)
        self.assertEqual(delete("Lambda::Version", first)["OperationStatus"], "SUCCESS")

    def test_an_unchanged_function_gets_no_other_version(self) -> None:
        name = self.function("unchanged")
        create("Lambda::Version", FunctionName=name)
        update("Lambda::Function", name, Code=code(1), Tags=[{"Key": "team", "Value": "shop"}])
        refused = try_create("Lambda::Version", FunctionName=name)
        self.assertEqual(refused["ErrorCode"], "AlreadyExists")
        self.assertIn("A version for this Lambda function exists ( 1 )", refused["StatusMessage"])
        update("Lambda::Function", name, Code=code(1), MemorySize=256)
        self.assertTrue(create("Lambda::Version", FunctionName=name).endswith(":2"))


class Deployments(unittest.TestCase):
    def setUp(self) -> None:
        self.api = create("ApiGateway::RestApi", Name=self.id())
        self.root = server.client("apigateway").get_resources(restApiId=self.api)["items"][0]["id"]

    def add_route(self, path: str) -> str:
        resource = create("ApiGateway::Resource", RestApiId=self.api, ParentId=self.root, PathPart=path).split("|")[1]
        create("ApiGateway::Method", RestApiId=self.api, ResourceId=resource, HttpMethod="GET",
               AuthorizationType="NONE", Integration={"Type": "MOCK", "IntegrationResponses": [{"StatusCode": "200"}]})
        return resource

    def status(self, path: str) -> int:
        try:
            with urllib.request.urlopen(f"{server.url}/_aws/execute-api/{self.api}/prod/{path}") as response:
                return response.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    def exported(self) -> list[str]:
        export = server.client("apigateway").get_export(restApiId=self.api, stageName="prod", exportType="oas30")
        return sorted(json.load(export["body"])["paths"])

    def test_a_stage_serves_the_routes_of_its_deployment(self) -> None:
        self.add_route("old")
        first = create("ApiGateway::Deployment", RestApiId=self.api)
        stage = create("ApiGateway::Stage", RestApiId=self.api, StageName="prod", DeploymentId=first.split("|")[0])
        self.add_route("new")
        second = create("ApiGateway::Deployment", RestApiId=self.api)
        self.assertEqual((self.status("old"), self.status("new"), self.exported()), (200, 403, ["/old"]))
        self.assertIn("Active stages", delete("ApiGateway::Deployment", first)["StatusMessage"])
        update("ApiGateway::Stage", stage, DeploymentId=second.split("|")[0])
        self.assertEqual((self.status("new"), self.exported()), (200, ["/new", "/old"]))
        self.assertEqual(delete("ApiGateway::Deployment", first)["OperationStatus"], "SUCCESS")

    def test_an_empty_api_is_not_deployed_and_no_route_is_created_twice(self) -> None:
        self.assertIn("any methods", try_create("ApiGateway::Deployment", RestApiId=self.api)["StatusMessage"])
        resource = self.add_route("twice")
        path = try_create("ApiGateway::Resource", RestApiId=self.api, ParentId=self.root, PathPart="twice")
        method = try_create("ApiGateway::Method", RestApiId=self.api, ResourceId=resource, HttpMethod="GET")
        self.assertEqual((path["ErrorCode"], method["ErrorCode"]), ("AlreadyExists", "AlreadyExists"))
