"""What the write-only options of a template do in a delete. ``delete_handlers.py`` decides which deletes get them."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from . import admin, cloudcontrol

Json = dict[str, Any]

#: For how many seconds AppConfig protects a resource after its last use, unless the account has another interval.
_PROTECTION_PERIOD = 3600

#: When a client has last read a configuration, by the id of its application and that of its environment or profile.
_last_used: dict[tuple[str, str], float] = {}
#: The add-ons whose software has stayed on their clusters, each as ``cluster|add-on``.
_preserved_addons: set[str] = set()


@dataclass(frozen=True)
class _FinalSnapshot:
    """Takes the snapshot that ``FinalSnapshotName`` asks for. Cloud Control lists it under the type of such snapshots.

    Sources: ``translateToDeleteRequest`` in ``Translator.java`` of the namespace in
    aws-cloudformation-resource-providers-redshift-serverless, and of the cluster in
    aws-cloudformation-resource-providers-memorydb; Amazon ElastiCache API Reference, ``DeleteServerlessCache``.
    """

    snapshot_type: str
    #: The property of the snapshot that has its name.
    name_property: str
    #: The property that names the deleted resource, in its own type and in that of the snapshot.
    source_property: str
    #: The property of the snapshot that has its ARN, and the form of that, if the ARN is the identifier.
    arn_property: str = ""
    arn_format: str = ""

    def __call__(self, physical_id: str, properties: Json) -> None:
        from ministack.core.responses import get_account_id, get_region

        name = properties.get("FinalSnapshotName")
        if not name:
            return

        arn = self.arn_format.format(region=get_region(), account=get_account_id(), name=name)
        model = {self.name_property: name, self.source_property: properties.get(self.source_property, physical_id)}
        cloudcontrol._save_record({
            "TypeName": self.snapshot_type, "Identifier": arn or name, "PhysicalId": arn or name, "LogicalId": name,
            "DesiredState": model, "Attributes": {self.arn_property: arn} if arn else {}, "Properties": "{}"})


def _delete_queries(group: str, properties: Json) -> None:
    """Source: Amazon Athena API Reference, ``DeleteWorkGroup``."""
    for record in list(cloudcontrol._emulated_service()._resources.values()):
        if record["TypeName"] == "AWS::Athena::NamedQuery" and record["DesiredState"].get("WorkGroup") == group:
            if not properties.get("RecursiveDeleteOption"):
                raise ValueError(f"WorkGroup {group} is not empty")
            cloudcontrol._delete_record(record["TypeName"], record["Identifier"])


def _preserve_addon(_: str, properties: Json) -> None:
    """Source: Amazon EKS API Reference, ``preserve`` of ``DeleteAddon``.

    On AWS only Kubernetes shows the software that has stayed, so ``GET /_local/preserved-addons`` lists it here.
    """
    if properties.get("PreserveOnDelete") in (True, "true"):
        _preserved_addons.add(f"{properties.get('ClusterName')}|{properties.get('AddonName')}")


def _refuse_recently_used(physical_id: str, properties: Json) -> None:
    """Source: AWS AppConfig API Reference, ``DeletionProtectionCheck`` of ``DeleteEnvironment``.

    The deletion protection of the account is always off, so only ``APPLY`` checks. The text is not that of AWS.
    """
    last_used = _last_used.get((properties.get("ApplicationId", ""), physical_id), 0.0)
    if properties.get("DeletionProtectionCheck") == "APPLY" and time.time() < last_used + _PROTECTION_PERIOD:
        raise ValueError(f"Deletion protection keeps {physical_id}, because a client has recently used it")


#: What the handler of a type does with the physical id and the properties before it deletes a resource.
_EFFECTS: Mapping[str, Callable[[str, Json], None]] = {
    "AWS::AppConfig::ConfigurationProfile": _refuse_recently_used,
    "AWS::AppConfig::Environment": _refuse_recently_used,
    "AWS::Athena::WorkGroup": _delete_queries,
    "AWS::EKS::Addon": _preserve_addon,
    "AWS::ElastiCache::ServerlessCache": _FinalSnapshot(
        "AWS::ElastiCache::ServerlessCacheSnapshot", "ServerlessCacheSnapshotName", "ServerlessCacheName",
        "ARN", "arn:aws:elasticache:{region}:{account}:serverlesscachesnapshot:{name}"),
    "AWS::MemoryDB::Cluster": _FinalSnapshot(
        "AWS::MemoryDB::Snapshot", "SnapshotName", "ClusterName",
        "Arn", "arn:aws:memorydb:{region}:{account}:snapshot/{name}"),
    "AWS::RedshiftServerless::Namespace": _FinalSnapshot(
        "AWS::RedshiftServerless::Snapshot", "SnapshotName", "NamespaceName"),
}


def apply(type_name: str, physical_id: str, properties: Json) -> None:
    """Obeys the options among the properties that a delete handler has got. Raises an error if it has to refuse."""
    if effect := _EFFECTS.get(type_name):
        effect(physical_id, properties)


def install() -> None:
    from ministack.services import appconfig

    get_configuration, handle = appconfig._get_latest_configuration, admin.handle

    def get_and_note_use(token: str) -> Any:
        if session := appconfig._sessions.get(token):
            for name in ("EnvironmentIdentifier", "ConfigurationProfileIdentifier"):
                _last_used[session["ApplicationIdentifier"], session[name]] = time.time()
        return get_configuration(token)

    def handle_with_addons(path: str, method: str, body: bytes) -> tuple[int, dict[str, str], bytes] | None:
        if path == "/_local/preserved-addons":
            return admin._answer(200, {"addons": sorted(_preserved_addons)})
        return handle(path, method, body)

    appconfig._get_latest_configuration, admin.handle = get_and_note_use, handle_with_addons
