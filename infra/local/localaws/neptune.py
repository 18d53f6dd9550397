"""Neptune: the API of RDS describes and deletes its clusters, and lists their snapshots.

Sources: Amazon Neptune API Reference, ``DeleteDBCluster``; AWS CloudFormation Template Reference, "``DeletionPolicy``
attribute".
"""

from __future__ import annotations

from typing import Any

from . import cloudcontrol, schemas

Json = dict[str, Any]

CLUSTER = "AWS::Neptune::DBCluster"


def remove_from_rds(type_name: str, physical_id: str) -> None:
    """Removes a cluster that a handler has deleted from the API of RDS."""
    from ministack.services import rds

    if type_name == CLUSTER:
        rds._clusters.pop(physical_id, None)


def install() -> None:
    from ministack.services.cloudformation import provisioners, stacks

    create, take_snapshot = cloudcontrol._create_generic, stacks._snapshot_resource

    def create_in_rds(schema: schemas.Schema, logical_id: str, desired: Json) -> tuple[str, Json]:
        physical_id, attributes = create(schema, logical_id, desired)
        if schema.type_name != CLUSTER:
            return physical_id, attributes

        identifier = desired.get("DBClusterIdentifier", physical_id)
        provisioners._rds_db_cluster_create(logical_id, {"DBClusterIdentifier": identifier, "Engine": "neptune"}, "")
        return identifier, attributes

    def take_snapshot_in_rds(type_name: str, physical_id: str, properties: Json) -> None:
        take_snapshot("AWS::RDS::DBCluster" if type_name == CLUSTER else type_name, physical_id, properties)

    cloudcontrol._create_generic = create_in_rds
    provisioners._snapshot_resource = stacks._snapshot_resource = take_snapshot_in_rds
