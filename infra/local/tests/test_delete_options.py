"""The options of a delete take effect in a stack, also after an import, and are lost in Cloud Control."""

from __future__ import annotations

import json
import unittest
from typing import Any

from support import Server, module_server, settled_stack, wait_for

server: Server

#: For each type, the property with its name, its other required properties, and the type of its snapshots.
WITH_FINAL_SNAPSHOT = {
    "RedshiftServerless::Namespace": ("NamespaceName", {}, "RedshiftServerless::Snapshot"),
    "MemoryDB::Cluster": ("ClusterName", {"NodeType": "db.t4g.small", "ACLName": "open-access"}, "MemoryDB::Snapshot"),
    "ElastiCache::ServerlessCache": (
        "ServerlessCacheName", {"Engine": "valkey"}, "ElastiCache::ServerlessCacheSnapshot"),
}
#: The ways to delete a resource, and whether its handler gets the template.
ROUTES = {"stack": True, "import": True, "cloudcontrol": False}


def setUpModule() -> None:
    global server
    server = module_server()


def finished(started: dict[str, Any]) -> dict[str, Any]:
    def last_event() -> Any:
        token = started["ProgressEvent"]["RequestToken"]
        event = server.client("cloudcontrol").get_resource_request_status(RequestToken=token)["ProgressEvent"]
        return event["OperationStatus"] != "IN_PROGRESS" and event

    return wait_for(last_event)


def create(kind: str, properties: dict[str, Any]) -> str:
    api = server.client("cloudcontrol")
    event = finished(api.create_resource(TypeName=f"AWS::{kind}", DesiredState=json.dumps(properties)))
    assert event["OperationStatus"] == "SUCCESS", event
    return event["Identifier"]


def identifiers(kind: str) -> list[str]:
    found = server.client("cloudcontrol").list_resources(TypeName=f"AWS::{kind}")["ResourceDescriptions"]
    return [resource["Identifier"] for resource in found]


class Resource:
    """A resource that was created for one of the routes."""

    count = 0

    def __init__(self, route: str, kind: str, properties: dict[str, Any], policy: str = "Delete") -> None:
        Resource.count += 1
        self.route, self.type_name, self.stack = route, f"AWS::{kind}", f"stack{Resource.count}"
        api = server.client("cloudformation")
        template = json.dumps({"Resources": {
            "It": {"Type": self.type_name, "Properties": properties, "DeletionPolicy": policy}}})
        if route == "stack":
            api.create_stack(StackName=self.stack, TemplateBody=template)
        else:
            self.identifier = create(kind, properties)
        if route == "import":
            self._import(template)

        if route == "cloudcontrol":
            self.physical_id = self.identifier.split("|")[-1]
        else:
            stack = settled_stack(api, self.stack)
            assert stack["StackStatus"] in ("CREATE_COMPLETE", "IMPORT_COMPLETE"), stack
            detail = api.describe_stack_resource(StackName=self.stack, LogicalResourceId="It")["StackResourceDetail"]
            self.physical_id = detail["PhysicalResourceId"]

    def _import(self, template: str) -> None:
        from localaws import schemas

        api = server.client("cloudformation")
        names = [path[0] for path in schemas.load(self.type_name).primary]
        entry = {"ResourceType": self.type_name, "LogicalResourceId": "It",
                 "ResourceIdentifier": dict(zip(names, self.identifier.split("|"), strict=True))}
        change_set = api.create_change_set(StackName=self.stack, ChangeSetName="import", ChangeSetType="IMPORT",
                                           TemplateBody=template, ResourcesToImport=[entry])["Id"]
        wait_for(lambda: api.describe_change_set(ChangeSetName=change_set)["Status"] == "CREATE_COMPLETE")
        api.execute_change_set(ChangeSetName=change_set)

    def delete(self) -> bool:
        """Deletes the resource by its route, and returns whether that has succeeded."""
        if self.route == "cloudcontrol":
            started = server.client("cloudcontrol").delete_resource(TypeName=self.type_name, Identifier=self.identifier)
            return finished(started)["OperationStatus"] == "SUCCESS"

        api = server.client("cloudformation")
        stack_id = settled_stack(api, self.stack)["StackId"]
        api.delete_stack(StackName=stack_id)
        return settled_stack(api, stack_id)["StackStatus"] == "DELETE_COMPLETE"


class Options(unittest.TestCase):
    def test_a_final_snapshot_needs_the_template(self) -> None:
        for kind, (name_property, required, snapshot_kind) in WITH_FINAL_SNAPSHOT.items():
            for route, has_template in ROUTES.items():
                with self.subTest(kind=kind, route=route):
                    properties = {name_property: f"by-{route}", "FinalSnapshotName": f"last-{route}", **required}
                    self.assertTrue(Resource(route, kind, properties).delete())
                    self.assertEqual(identifiers(kind), [])
                    snapshots = identifiers(snapshot_kind)
                    self.assertEqual(any(name.endswith(f"last-{route}") for name in snapshots), has_template)

    def test_a_stack_takes_no_snapshot_without_a_name(self) -> None:
        before = identifiers("RedshiftServerless::Snapshot")
        self.assertTrue(Resource("stack", "RedshiftServerless::Namespace", {"NamespaceName": "plain"}).delete())
        self.assertEqual(identifiers("RedshiftServerless::Snapshot"), before)

    def test_an_addon_is_preserved_only_with_the_template(self) -> None:
        for route in ROUTES:
            for name, preserve in (("coredns", True), ("vpc-cni", False)):
                properties = {"ClusterName": route, "AddonName": name, "PreserveOnDelete": preserve}
                self.assertTrue(Resource(route, "EKS::Addon", properties).delete())
        self.assertEqual(server.admin("preserved-addons", method="GET")["addons"], ["import|coredns", "stack|coredns"])

    def test_a_work_group_with_queries_needs_the_template(self) -> None:
        for route, has_template in ROUTES.items():
            with self.subTest(route=route):
                group = Resource(route, "Athena::WorkGroup", {"Name": route, "RecursiveDeleteOption": True})
                query = create("Athena::NamedQuery", {"WorkGroup": route, "Database": "db", "QueryString": "SELECT 1"})
                self.assertEqual(group.delete(), has_template)
                self.assertEqual(query in identifiers("Athena::NamedQuery"), not has_template)


class DeletionProtection(unittest.TestCase):
    def deletes(self, route: str, check: str, is_used: bool) -> list[bool]:
        """Returns whether an environment and a profile with this check can be deleted."""
        application = server.client("appconfig").create_application(Name=f"{route}-{check}-{is_used}")["Id"]
        common = {"ApplicationId": application, "Name": "live", "DeletionProtectionCheck": check}
        environment = Resource(route, "AppConfig::Environment", common)
        profile = Resource(route, "AppConfig::ConfigurationProfile", {**common, "LocationUri": "hosted"})
        if is_used:
            data = server.client("appconfigdata")
            session = data.start_configuration_session(
                ApplicationIdentifier=application, EnvironmentIdentifier="live", ConfigurationProfileIdentifier="live")
            data.get_latest_configuration(ConfigurationToken=session["InitialConfigurationToken"])
        return [environment.delete(), profile.delete()]

    def test_apply_keeps_what_is_in_use_only_with_the_template(self) -> None:
        for route, has_template in ROUTES.items():
            with self.subTest(route=route):
                self.assertEqual(self.deletes(route, "APPLY", is_used=True), [not has_template] * 2)

    def test_nothing_else_is_kept(self) -> None:
        for check, is_used in (("APPLY", False), ("BYPASS", True), ("ACCOUNT_DEFAULT", True)):
            with self.subTest(check=check):
                self.assertEqual(self.deletes("stack", check, is_used), [True, True])


class Neptune(unittest.TestCase):
    def remains(self, cluster: str) -> tuple[bool, int]:
        """Returns whether RDS or Cloud Control still knows a cluster, and how many snapshots it has."""
        api = server.client("neptune")
        clusters = [found["DBClusterIdentifier"] for found in api.describe_db_clusters()["DBClusters"]]
        snapshots = api.describe_db_cluster_snapshots(DBClusterIdentifier=cluster)["DBClusterSnapshots"]
        return cluster in clusters + identifiers("Neptune::DBCluster"), len(snapshots)

    def test_only_a_deletion_policy_declines_the_snapshot(self) -> None:
        for route, policy, snapshots in (("stack", "Delete", 0), ("import", "Delete", 0), ("stack", "Snapshot", 1),
                                         ("cloudcontrol", "Delete", 1)):
            with self.subTest(route=route, policy=policy):
                cluster = Resource(route, "Neptune::DBCluster", {"DBSubnetGroupName": "private"}, policy)
                self.assertTrue(cluster.delete())
                self.assertEqual(self.remains(cluster.physical_id), (False, snapshots))

    def test_the_service_deletes_what_cloud_control_has_created(self) -> None:
        cluster = create("Neptune::DBCluster", {"DBClusterIdentifier": "graph"})
        server.client("neptune").delete_db_cluster(DBClusterIdentifier=cluster, SkipFinalSnapshot=True)
        self.assertEqual(self.remains(cluster), (False, 0))


class Imports(unittest.TestCase):
    def test_a_rule_group_has_its_whole_identifier_as_physical_id(self) -> None:
        visibility = {"CloudWatchMetricsEnabled": False, "MetricName": "rules", "SampledRequestsEnabled": False}
        properties = {"Name": "rules", "Scope": "REGIONAL", "Capacity": 1, "VisibilityConfig": visibility}
        group = Resource("import", "WAFv2::RuleGroup", properties)
        self.assertRegex(group.physical_id, r"^rules\|[^|]+\|REGIONAL$")
        self.assertTrue(group.delete())
        self.assertEqual(identifiers("WAFv2::RuleGroup"), [])
