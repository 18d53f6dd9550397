"""EC2: entries of network ACLs, and the parameters that requests need."""

from __future__ import annotations

import json
import unittest
from typing import Any

import support
from botocore.exceptions import ClientError

server: support.Server


def setUpModule() -> None:
    global server
    server = support.module_server()


class Addresses(unittest.TestCase):
    def test_a_filter_finds_only_the_address_with_the_tag(self) -> None:
        api = server.client("ec2")
        api.allocate_address()
        tags = [{"ResourceType": "elastic-ip", "Tags": [{"Key": "mark", "Value": "a"}]}]
        tagged = api.allocate_address(TagSpecifications=tags)["AllocationId"]
        for value, expected in (("a", [tagged]), ("b", [])):
            found = api.describe_addresses(Filters=[{"Name": "tag:mark", "Values": [value]}])["Addresses"]
            self.assertEqual([address["AllocationId"] for address in found], expected)


class NetworkAclEntries(unittest.TestCase):
    def setUp(self) -> None:
        self.api = server.client("ec2")
        vpc = self.api.create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]
        self.acl = self.api.create_network_acl(VpcId=vpc)["NetworkAcl"]["NetworkAclId"]
        self.place = {"NetworkAclId": self.acl, "RuleNumber": 100, "Egress": False}
        self.web = {**self.place, "Protocol": "6", "RuleAction": "allow", "CidrBlock": "0.0.0.0/0",
                    "PortRange": {"From": 80, "To": 90}}

    def entries(self) -> list[dict[str, Any]]:
        return self.api.describe_network_acls(NetworkAclIds=[self.acl])["NetworkAcls"][0]["Entries"]

    def check_refused(self, code: str, action: Any, **parameters: Any) -> None:
        with self.assertRaises(ClientError) as caught:
            action(**parameters)
        self.assertEqual(caught.exception.response["Error"]["Code"], code)

    def test_an_entry_keeps_its_ports_and_exists_once(self) -> None:
        self.api.create_network_acl_entry(**self.web)
        self.check_refused("NetworkAclEntryAlreadyExists", self.api.create_network_acl_entry, **self.web)
        entry, = self.entries()
        self.assertEqual(entry["PortRange"], {"From": 80, "To": 90})
        ping = {**self.place, "Protocol": "1", "RuleAction": "deny", "CidrBlock": "0.0.0.0/0",
                "IcmpTypeCode": {"Type": 8, "Code": -1}}
        self.api.replace_network_acl_entry(**ping)
        entry, = self.entries()
        self.assertEqual((entry["IcmpTypeCode"], entry["RuleAction"]), ({"Type": 8, "Code": -1}, "deny"))
        self.api.delete_network_acl_entry(**self.place)
        self.assertEqual(self.entries(), [])
        self.check_refused("InvalidNetworkAclEntry.NotFound", self.api.delete_network_acl_entry, **self.place)
        self.check_refused("InvalidNetworkAclEntry.NotFound", self.api.replace_network_acl_entry, **self.web)

    def test_cloud_control_creates_an_acl_that_ec2_knows(self) -> None:
        vpc = self.api.create_vpc(CidrBlock="10.1.0.0/16")["Vpc"]["VpcId"]
        control = server.client("cloudcontrol")
        server.admin("settings", {"resource_delay": 0})
        token = control.create_resource(TypeName="AWS::EC2::NetworkAcl", DesiredState=json.dumps({
            "VpcId": vpc, "Tags": [{"Key": "k", "Value": "v"}]}))["ProgressEvent"]["RequestToken"]

        def status() -> dict[str, Any]:
            return control.get_resource_request_status(RequestToken=token)["ProgressEvent"]

        support.wait_for(lambda: status()["OperationStatus"] == "SUCCESS")
        acl, = self.api.describe_network_acls(NetworkAclIds=[status()["Identifier"]])["NetworkAcls"]
        self.assertEqual((acl["VpcId"], acl["Tags"]), (vpc, [{"Key": "k", "Value": "v"}]))

    def test_an_entry_needs_its_parameters(self) -> None:
        for name in ("PortRange", "CidrBlock"):
            parameters = {key: value for key, value in self.web.items() if key != name}
            with self.subTest(name):
                self.check_refused("MissingParameter", self.api.create_network_acl_entry, **parameters)


if __name__ == "__main__":
    unittest.main()
