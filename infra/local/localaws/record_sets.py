"""Cloud Control reads DNS records from Route 53.

Source: Amazon Route 53 API Reference, "ResourceRecordSet".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from . import live
from .provisioners import Properties

_TYPE = "AWS::Route53::RecordSet"
_COPIED = ("AliasTarget", "CidrRoutingConfig", "Failover", "GeoLocation", "HealthCheckId", "MultiValueAnswer", "Name",
           "Region", "ResourceRecords", "SetIdentifier", "TTL", "Type", "Weight")


def _canonical(identifier: str) -> str:
    """Gives the name in an identifier its final dot, which callers may leave out."""
    name, separator, rest = identifier.partition("|")
    return f"{name.removesuffix('.')}.{separator}{rest}"


def _candidate(model: live.Model) -> live.Parts:
    return {name: model.get(name, "") for name in ("Name", "HostedZoneId", "Type", "SetIdentifier")}


def _read(parts: live.Parts) -> live.Model | None:
    from ministack.services import route53

    zone = parts.get("HostedZoneId", "")
    key = (route53._normalise_name(parts["Name"]), parts.get("Type"), parts.get("SetIdentifier", ""))
    for record in route53._records.get(zone, []):
        if route53._rs_key(record) == key:
            return live._without_unset({"HostedZoneId": zone, **{name: record.get(name) for name in _COPIED}})
    return None


def _all() -> Iterator[live.Parts]:
    from ministack.services import route53

    for zone, records in list(route53._records.items()):
        for record in records:
            name, record_type, set_identifier = route53._rs_key(record)
            yield {"Name": name, "HostedZoneId": zone, "Type": record_type, "SetIdentifier": set_identifier}


def install() -> None:
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS[_TYPE]
    create = handlers["create"]

    def create_with_zone(logical_id: str, properties: Properties, stack: str) -> tuple[str, dict[str, Any]]:
        # The identifier has the id of the zone also if the record only has its name.
        name, attributes = create(logical_id, properties, stack)
        return name, {**attributes, "HostedZoneId": provisioners._r53_resolve_hosted_zone_id(properties)}

    handlers["create"] = create_with_zone
    live.READERS[_TYPE] = live.Reader(_read, _candidate, _all, frozenset(_COPIED), _canonical)
