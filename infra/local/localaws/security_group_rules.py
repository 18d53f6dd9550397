"""A rule that is a resource of its own takes effect in its security group, and Cloud Control reads it from there.

Sources: Amazon EC2 API Reference, "AuthorizeSecurityGroupIngress" and "SecurityGroupRule". That an outbound rule
removes the default one, which its delete does not restore: aws-cloudformation/cfn-language-discussion, issue 157.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Any

from . import live
from .provisioners import Properties, Refused

Json = dict[str, Any]

#: The lists in which a rule of EC2 has its sources or destinations.
_PEER_LISTS = ("IpRanges", "Ipv6Ranges", "PrefixListIds", "UserIdGroupPairs")


def _service() -> Any:
    from ministack.services import ec2

    return ec2


def _find_group(identifier: str | None, name: str | None = None) -> Json | None:
    groups: dict[str, Json] = _service()._security_groups
    if identifier:
        return groups.get(identifier)
    return next((group for group in groups.values() if group["GroupName"] == name), None)


@dataclasses.dataclass(frozen=True)
class _Direction:
    """Creates, reads, updates and deletes either the inbound or the outbound rules."""

    is_egress: bool
    #: The member of a group that has these rules.
    member: str
    #: The prefix of the properties that name the other end.
    peer: str

    def _identifier(self, group: Json, rule: Json) -> str:
        return str(_service()._sg_rule_id(group["GroupId"], self.is_egress, rule))

    def _rules(self) -> Iterator[tuple[Json, Json]]:
        for group in list(_service()._security_groups.values()):
            for rule in group[self.member]:
                yield group, rule

    def _find(self, identifier: str) -> tuple[Json, Json] | None:
        return next((found for found in self._rules() if self._identifier(*found) == identifier), None)

    def all(self) -> list[live.Parts]:
        return [{"Id": self._identifier(group, rule)} for group, rule in self._rules()]

    def read(self, parts: live.Parts) -> live.Model | None:
        found = self._find(parts["Id"])
        if found is None:
            return None

        group, rule = found
        model = {**parts, "GroupId": group["GroupId"], **next(iter(live._rules([rule], self.peer)), {})}
        if not self.is_egress:
            model["GroupName"] = group["GroupName"]
        if source := _find_group(model.get("SourceSecurityGroupId")):
            model.update(SourceSecurityGroupName=source["GroupName"], SourceSecurityGroupOwnerId=source["OwnerId"])
        return model

    def create(self, _logical_id: str, properties: Properties, _stack: str) -> tuple[str, Json]:
        group = _find_group(properties.get("GroupId"), properties.get("GroupName"))
        if group is None:
            name = properties.get("GroupId") or properties.get("GroupName")
            raise Refused("NotFound", f"The security group '{name}' does not exist (Service: Ec2, Status Code: 400)")

        rule = _rule_from(properties)
        same = next((other for other in group[self.member] if _service()._rules_match(rule, other)), None)
        if same is None:
            if self.is_egress:
                group[self.member][:] = [other for other in group[self.member] if not _allows_everything(other)]
            group[self.member].append(rule)
        elif self.is_egress and _allows_everything(rule):
            # A template may declare the outbound rule that each new group has.
            same.update(rule)
        else:
            raise Refused("AlreadyExists", "The specified rule already exists (Service: Ec2, Status Code: 400)")

        identifier = self._identifier(group, same or rule)
        return identifier, {"Id": identifier}

    def update(self, identifier: str, old: Properties, new: Properties, stack: str) -> tuple[str, Json]:
        from ministack.services.cloudformation import provisioners

        # Only the description changes in place. CloudFormation leaves a replacement to this handler.
        found = self._find(identifier)
        if found is None or not _is_same_rule(old, new):
            created = self.create(identifier, new, stack)
            if created[0] != identifier:
                provisioners._delete_predecessor(self.delete, identifier, old)
            return created

        _, rule = found
        rule.pop("Description", None)
        rule.update(_rule_from(new))
        return identifier, {"Id": identifier}

    def delete(self, identifier: str, _: Properties) -> None:
        if found := self._find(identifier):
            group, _ = found
            _service()._revoke_sg_rules_by_id(group, group["GroupId"], [identifier], self.is_egress)


def _allows_everything(rule: Json) -> bool:
    return rule["IpProtocol"] == "-1" and [entry["CidrIp"] for entry in rule.get("IpRanges", [])] == ["0.0.0.0/0"]


def _rule_from(properties: Properties) -> Json:
    from ministack.services.cloudformation import provisioners

    resolved = {**properties, "IpProtocol": str(properties["IpProtocol"])}
    if source := _find_group(properties.get("SourceSecurityGroupId"), properties.get("SourceSecurityGroupName")):
        resolved["SourceSecurityGroupId"] = source["GroupId"]

    rule: Json = provisioners._ec2_sg_permissions([resolved])[0]
    return rule


def _is_same_rule(old: Properties, new: Properties) -> bool:
    """Compares what EC2 gets, because a template may give the same port as a number or as text."""
    is_same_group = all(old.get(name) == new.get(name) for name in ("GroupId", "GroupName"))
    return is_same_group and bool(_service()._rules_match(_rule_from(old), _rule_from(new)))


def _compare_rules_by_effect() -> None:
    """Lets a rule as Cloud Control returns it match the rule that EC2 was given. Otherwise nothing could revoke it."""
    strip = _service()._strip_descriptions

    def effect(rule: Json) -> Json:
        groups = [pair.get("GroupId") or pair.get("GroupName") for pair in rule.get("UserIdGroupPairs", [])]
        prefix_lists = [entry["PrefixListId"] for entry in rule.get("PrefixListIds", [])]
        return {"FromPort": -1, "ToPort": -1, **strip(rule), "UserIdGroupPairs": groups, "PrefixListIds": prefix_lists}

    _service()._strip_descriptions = effect


def _make_one_rule_for_each_peer() -> None:
    """Divides a permission with several sources or destinations, because each has an identifier of its own in EC2."""
    parse = _service()._parse_ip_permissions

    def parse_and_divide(parameters: Json, prefix: str) -> list[Json]:
        rules = []
        for permission in parse(parameters, prefix):
            divided = [{**permission, **{name: [peer] if name == kind else [] for name in _PEER_LISTS}}
                       for kind in _PEER_LISTS for peer in permission.get(kind, [])]
            rules.extend(divided or [permission])
        return rules

    _service()._parse_ip_permissions = parse_and_divide


def install() -> None:
    from ministack.services.cloudformation import provisioners

    _compare_rules_by_effect()
    _make_one_rule_for_each_peer()

    directions = {
        "AWS::EC2::SecurityGroupEgress": _Direction(is_egress=True, member="IpPermissionsEgress", peer="Destination"),
        "AWS::EC2::SecurityGroupIngress": _Direction(is_egress=False, member="IpPermissions", peer="Source"),
    }
    for type_name, rules in directions.items():
        properties = frozenset({"CidrIp", "CidrIpv6", "Description", "FromPort", "IpProtocol", "ToPort",
                                f"{rules.peer}PrefixListId", f"{rules.peer}SecurityGroupId"})
        live.READERS[type_name] = live.Reader(rules.read, lambda _: None, rules.all, properties)
        provisioners._RESOURCE_HANDLERS[type_name] = {
            "create": rules.create, "update": rules.update, "delete": rules.delete}

    # A group shows all of its rules, whichever resource has added them.
    group = live.READERS["AWS::EC2::SecurityGroup"]
    live.READERS["AWS::EC2::SecurityGroup"] = dataclasses.replace(
        group, live_properties=group.live_properties | {"SecurityGroupEgress", "SecurityGroupIngress"})
