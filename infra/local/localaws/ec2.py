"""EC2: entries of network ACLs keep their ports and ICMP types, and are refused where AWS refuses them.

CloudFormation and Cloud Control create real network ACLs. A security group needs a description.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

Parameters = dict[str, Any]

#: The protocols TCP and UDP, whose entries need a range of ports.
_WITH_PORTS = ("6", "17")
#: The protocols ICMP and ICMPv6, whose entries need a type and a code.
_ICMP = ("1", "58")
#: The nested parameters of an entry, with the elements in which EC2 describes them.
_NESTED = {"PortRange": ("portRange", ("From", "To")), "Icmp": ("icmpTypeCode", ("Code", "Type"))}


def _missing_parameter(parameters: Parameters) -> str | None:
    """Returns the name of a parameter that a new entry lacks, or None if it has all."""
    from ministack.services.ec2 import _p

    needed = ["networkAclId", "ruleNumber", "protocol", "ruleAction", "egress"]
    if _p(parameters, "Protocol") in _WITH_PORTS:
        needed += ["portRange.from", "portRange.to"]
    if _p(parameters, "Protocol") in _ICMP:
        needed += ["icmp.code", "icmp.type"]
    for name in needed:
        if not _p(parameters, ".".join(part[0].upper() + part[1:] for part in name.split("."))):
            return name
    return None if _p(parameters, "CidrBlock") or _p(parameters, "Ipv6CidrBlock") else "cidrBlock"


def _corrected(write: Callable[[Parameters], Any], creates: bool) -> Callable[[Parameters], Any]:
    """Returns a handler for CreateNetworkAclEntry or ReplaceNetworkAclEntry."""
    from ministack.services.ec2 import _error, _network_acls, _p

    def handler(parameters: Parameters) -> Any:
        missing = _missing_parameter(parameters)
        if missing:
            return _error("MissingParameter", f"The request must contain the parameter {missing}", 400)
        acl = _network_acls.get(_p(parameters, "NetworkAclId"))
        number = _p(parameters, "RuleNumber")
        if acl is not None and (_entry(acl, parameters) is not None) == creates:
            return (_error("NetworkAclEntryAlreadyExists",
                           f"The network acl entry identified by {number} already exists.", 400)
                    if creates else _missing_entry(number))
        answer = write(parameters)
        if answer[0] == 200:
            entry = acl["Entries"][-1]
            for name, (_, fields) in _NESTED.items():
                given = {field: _p(parameters, f"{name}.{field}") for field in fields}
                if all(given.values()):
                    entry[name] = given
        return answer

    return handler


def _entry(acl: dict[str, Any], parameters: Parameters) -> dict[str, Any] | None:
    """Returns the entry of an ACL with the number and the direction that a request names."""
    from ministack.services.ec2 import _p

    place = (int(_p(parameters, "RuleNumber")), _p(parameters, "Egress") == "true")
    return next((entry for entry in acl["Entries"] if (entry["RuleNumber"], entry["Egress"]) == place), None)


def _missing_entry(number: str) -> Any:
    from ministack.services.ec2 import _error

    return _error("InvalidNetworkAclEntry.NotFound", f"The network acl entry identified by {number} does not exist.",
                  400)


def _network_acl_entry() -> dict[str, Callable[..., Any]]:
    """Returns the handlers for `AWS::EC2::NetworkAclEntry`, whose physical id CloudFormation makes up."""
    from ministack.services import ec2

    def call(action: str, entry: Parameters) -> None:
        flat = {"Egress": False, **{name: value for name, value in entry.items() if not isinstance(value, dict)}}
        for name in ("Icmp", "PortRange"):
            flat.update({f"{name}.{part}": value for part, value in entry.get(name, {}).items()})
        request = {name: [str(value).lower() if isinstance(value, bool) else str(value)] for name, value in flat.items()}
        status, _, body = ec2._ACTION_MAP[action](request)
        if status >= 400 and action != "DeleteNetworkAclEntry":
            raise ValueError(body.decode())

    def create(logical_id: str, entry: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        call("CreateNetworkAclEntry", entry)
        return f"{stack}-{logical_id}", {}

    def update(physical_id: str, _: Parameters, entry: Parameters, __: str) -> tuple[str, dict[str, Any]]:
        call("ReplaceNetworkAclEntry", entry)
        return physical_id, {}

    return {"create": create, "update": update, "delete": lambda _, entry: call("DeleteNetworkAclEntry", entry)}


def _network_acl() -> dict[str, Callable[..., Any]]:
    """Returns the handlers for `AWS::EC2::NetworkAcl`."""
    from ministack.services import ec2

    def create(_: str, properties: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        before = set(ec2._network_acls)
        ec2._create_network_acl({"VpcId": [properties["VpcId"]]})
        made, = set(ec2._network_acls) - before
        return update(made, {}, properties, stack)

    def update(identifier: str, _: Parameters, new: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        ec2._tags[identifier] = list(new.get("Tags") or [])
        return identifier, {"Id": identifier}

    return {"create": create, "update": update,
            "delete": lambda identifier, _: ec2._delete_network_acl({"NetworkAclId": [identifier]})}


def _volume() -> dict[str, Callable[..., Any]]:
    """Returns the handlers for `AWS::EC2::Volume`."""
    from ministack.services import ec2

    def create(_: str, properties: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        before = set(ec2._volumes)
        ec2._create_volume({name: [str(value)] for name, value in properties.items() if name != "Tags"})
        made, = set(ec2._volumes) - before
        return update(made, {}, properties, stack)

    def update(identifier: str, _: Parameters, new: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        ec2._tags[identifier] = list(new.get("Tags") or [])
        return identifier, {"VolumeId": identifier}

    return {"create": create, "update": update,
            "delete": lambda identifier, _: ec2._delete_volume({"VolumeId": [identifier]})}


def _address() -> dict[str, Callable[..., Any]]:
    """Returns handlers for Elastic IP addresses."""
    from ministack.services import ec2

    def create(_: str, properties: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        before = set(ec2._addresses)
        ec2._allocate_address({})
        made, = set(ec2._addresses) - before
        return update(f"{ec2._addresses[made]['PublicIp']}|{made}", {}, properties, stack)

    def update(identifier: str, _: Parameters, new: Parameters, stack: str) -> tuple[str, dict[str, Any]]:
        address, allocation = identifier.split("|")
        ec2._tags[allocation] = list(new.get("Tags") or [])
        return identifier, {"AllocationId": allocation, "PublicIp": address}

    return {"create": create, "update": update,
            "delete": lambda identifier, _: ec2._addresses.pop(identifier.split("|")[1], None)}


def _describe_rules(direction: str, store: str) -> Callable[[Parameters], Any]:
    """Returns the action that sets the descriptions of rules. A rule that is given without one loses its own.

    Source: UpdateSecurityGroupRuleDescriptionsIngress in the model of EC2.
    """
    from ministack.services import ec2

    def bare(rule: Parameters) -> Parameters:
        return {**ec2._strip_descriptions(rule),
                "UserIdGroupPairs": [pair.get("GroupId") for pair in rule.get("UserIdGroupPairs", [])]}

    def action(parameters: Parameters) -> Any:
        group = ec2._security_groups.get(ec2._p(parameters, "GroupId"))
        if group is None:
            return ec2._error("InvalidGroup.NotFound", "The security group does not exist", 400)
        for rule in ec2._parse_ip_permissions(parameters, "IpPermissions"):
            there = next((one for one in group[store] if bare(one) == bare(rule)), None)
            if there is None:
                return ec2._error("InvalidPermission.NotFound", "The rule does not exist in this security group", 400)
            there.update(rule)
        return ec2._xml(200, f"UpdateSecurityGroupRuleDescriptions{direction}Response", "<return>true</return>")

    return action


def _slow_snapshots(actions: dict[str, Callable[[Parameters], Any]]) -> dict[str, Callable[[Parameters], Any]]:
    """Lets a snapshot be pending when it is first described. EC2 needs minutes for a large volume.

    Source: Amazon EC2 API Reference, CreateSnapshot.
    """
    from ministack.services import ec2

    create, describe = actions["CreateSnapshot"], actions["DescribeSnapshots"]

    def create_snapshot(parameters: Parameters) -> Any:
        before = set(ec2._snapshots)
        answer = create(parameters)
        for made in set(ec2._snapshots) - before:
            ec2._snapshots[made]["State"] = "pending"
        return answer

    def describe_snapshots(parameters: Parameters) -> Any:
        answer = describe(parameters)
        for snapshot in ec2._snapshots.values():
            snapshot["State"] = "completed"
        return answer

    return {"CreateSnapshot": create_snapshot, "DescribeSnapshots": describe_snapshots}


def _describe_addresses(parameters: Parameters) -> Any:
    """Applies filters on tags, which ministack ignores. Source: DescribeAddresses in the model of EC2."""
    from ministack.services import ec2

    filters, wanted = ec2._parse_filters(parameters), ec2._parse_member_list(parameters, "AllocationId")
    found = [one for one in wanted or list(ec2._addresses) if ec2._resource_matches_tag_filters(one, filters)]
    if not found:
        return ec2._xml(200, "DescribeAddressesResponse", "<addressesSet/>")
    return ec2._describe_addresses({f"AllocationId.{number}": [one] for number, one in enumerate(found, 1)})


def install() -> None:
    from ministack.services import ec2
    from ministack.services.cloudformation import provisioners

    provisioners._RESOURCE_HANDLERS["AWS::EC2::NetworkAclEntry"] = _network_acl_entry()
    provisioners._RESOURCE_HANDLERS["AWS::EC2::NetworkAcl"] = _network_acl()
    provisioners._RESOURCE_HANDLERS["AWS::EC2::EIP"] = _address()
    provisioners._RESOURCE_HANDLERS["AWS::EC2::Volume"] = _volume()

    actions, describe = ec2._ACTION_MAP, ec2._network_acl_entry_xml
    delete, create_group = actions["DeleteNetworkAclEntry"], actions["CreateSecurityGroup"]

    def delete_entry(parameters: Parameters) -> Any:
        acl = ec2._network_acls.get(ec2._p(parameters, "NetworkAclId"))
        if acl is not None and _entry(acl, parameters) is None:
            return _missing_entry(ec2._p(parameters, "RuleNumber"))
        return delete(parameters)

    def entry_xml(entry: dict[str, Any]) -> str:
        nested = ""
        for key, (element, names) in _NESTED.items():
            if key in entry:
                inner = "".join(f"<{name.lower()}>{entry[key][name]}</{name.lower()}>" for name in names)
                nested += f"<{element}>{inner}</{element}>"
        return describe(entry).replace("</item>", f"{nested}</item>")

    def create_security_group(parameters: Parameters) -> Any:
        if not ec2._p(parameters, "GroupDescription"):
            return ec2._error("MissingParameter", "The request must contain the parameter GroupDescription", 400)
        return create_group(parameters)

    ec2._network_acl_entry_xml = entry_xml
    actions.update({
        "DescribeAddresses": _describe_addresses,
        "CreateNetworkAclEntry": _corrected(actions["CreateNetworkAclEntry"], creates=True),
        "ReplaceNetworkAclEntry": _corrected(actions["ReplaceNetworkAclEntry"], creates=False),
        "DeleteNetworkAclEntry": delete_entry, "CreateSecurityGroup": create_security_group, **_slow_snapshots(actions),
        "UpdateSecurityGroupRuleDescriptionsEgress": _describe_rules("Egress", "IpPermissionsEgress"),
        "UpdateSecurityGroupRuleDescriptionsIngress": _describe_rules("Ingress", "IpPermissions"),
    })
