"""What a delete handler gets: the template from CloudFormation, and only the identifier from Cloud Control.

Sources: AWS Cloud Control API Reference, ``DeleteResource``; ``decideSnapshotIdentifier`` in ``DeleteHandler.java`` of
aws-cloudformation-resource-providers-rds, which takes a snapshot unless a deletion policy says otherwise.
"""

from __future__ import annotations

import uuid
from typing import Any

from . import cloudcontrol, schemas
from .imported_resources import record_of_import

Json = dict[str, Any]


def _take_snapshot(type_name: str, identifier: str, model: Json) -> None:
    from ministack.services import rds

    name = f"rds-snapshot-{uuid.uuid4().hex[:12]}"
    stands_alone = not model.get("DBClusterIdentifier") and not model.get("SourceDBInstanceIdentifier")
    if type_name == "AWS::RDS::DBCluster" and (cluster := rds._clusters.get(identifier)):
        rds._create_cluster_snapshot_internal(name, cluster)
    elif type_name == "AWS::RDS::DBInstance" and stands_alone and (instance := rds._instances.get(identifier)):
        rds._create_snapshot_internal(name, instance)


def _forget_after(action: str, type_name: str, parameter: str) -> None:
    """Cloud Control no longer finds a database that RDS has deleted."""
    from ministack.services import rds

    delete = rds._ACTION_MAP[action]

    def delete_and_forget(parameters: Json) -> Any:
        answer = delete(parameters)
        if answer[0] == 200:
            cloudcontrol._delete_record(type_name, rds._p(parameters, parameter))
        return answer

    rds._ACTION_MAP[action] = delete_and_forget


def _delete_queries(group: str, properties: Json) -> None:
    """Source: Amazon Athena API Reference, ``DeleteWorkGroup``."""
    for record in list(cloudcontrol._emulated_service()._resources.values()):
        if record["TypeName"] == "AWS::Athena::NamedQuery" and record["DesiredState"].get("WorkGroup") == group:
            if not properties.get("RecursiveDeleteOption"):
                raise ValueError(f"WorkGroup {group} is not empty")
            cloudcontrol._delete_record(record["TypeName"], record["Identifier"])


def install() -> None:
    from ministack.services.cloudformation import _stacks, provisioners, stacks

    _forget_after("DeleteDBInstance", "AWS::RDS::DBInstance", "DBInstanceIdentifier")
    _forget_after("DeleteDBCluster", "AWS::RDS::DBCluster", "DBClusterIdentifier")

    groups = provisioners._RESOURCE_HANDLERS["AWS::Athena::WorkGroup"]
    delete_group = groups["delete"]

    def delete_with_queries(group: str, properties: Json) -> None:
        _delete_queries(group, properties)
        delete_group(group, properties)

    groups["delete"] = delete_with_queries

    by_cloud_control, by_stack = cloudcontrol._delete_with_provisioner, stacks._delete_resource

    def delete_without_template(schema: schemas.Schema, record: Json | None, identifier: str, model: Json) -> None:
        _take_snapshot(schema.type_name, identifier, model)
        options = [path for path in schema.write_only if path not in schema.create_only]
        by_cloud_control(schema, record, identifier, schemas.without(model, options))

    def delete_imported(type_name: str, physical_id: str, properties: Json, stack: str, logical_id: str) -> None:
        record = record_of_import(_stacks.get(stack, {}), logical_id, physical_id)
        by_stack(type_name, physical_id, properties, stack, logical_id)
        if record:
            cloudcontrol._delete_record(type_name, record["Identifier"])

    cloudcontrol._delete_with_provisioner, stacks._delete_resource = delete_without_template, delete_imported
