"""What a delete handler gets: the template from CloudFormation, and only the identifier from Cloud Control.

Sources: AWS Cloud Control API Reference, ``DeleteResource``; ``decideSnapshotIdentifier`` in ``DeleteHandler.java`` of
aws-cloudformation-resource-providers-rds, which takes a snapshot unless a deletion policy says otherwise. The handler
of Neptune's clusters is not published. It is assumed to do the same, because its schema asks for the permission
``rds:CreateDBClusterSnapshot`` for a delete.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable
from typing import Any

from . import cloudcontrol, delete_options, neptune, schemas
from .imported_resources import record_of_import

Json = dict[str, Any]


def _take_snapshot(type_name: str, identifier: str, model: Json) -> None:
    from ministack.services import rds

    name = f"rds-snapshot-{uuid.uuid4().hex[:12]}"
    stands_alone = not model.get("DBClusterIdentifier") and not model.get("SourceDBInstanceIdentifier")
    if type_name in ("AWS::RDS::DBCluster", neptune.CLUSTER) and (cluster := rds._clusters.get(identifier)):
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


def _with_effects(delete: Callable[..., None]) -> Callable[..., None]:
    def delete_with_effects(type_name: str, physical_id: str, properties: Json, *rest: Any, **named: Any) -> None:
        delete_options.apply(type_name, physical_id, properties)
        delete(type_name, physical_id, properties, *rest, **named)
        neptune.remove_from_rds(type_name, physical_id)

    return delete_with_effects


def install() -> None:
    from ministack.services.cloudformation import _stacks, provisioners, stacks

    _forget_after("DeleteDBInstance", "AWS::RDS::DBInstance", "DBInstanceIdentifier")
    _forget_after("DeleteDBCluster", "AWS::RDS::DBCluster", "DBClusterIdentifier")
    _forget_after("DeleteDBCluster", neptune.CLUSTER, "DBClusterIdentifier")

    # Nested stacks and Cloud Control call the function of the provisioners, and other stacks their own copy of it.
    for module in (provisioners, stacks):
        module._delete_resource = _with_effects(module._delete_resource)

    by_cloud_control, by_stack = cloudcontrol._delete_with_provisioner, stacks._delete_resource

    def delete_without_template(schema: schemas.Schema, record: Json | None, identifier: str, model: Json) -> None:
        _take_snapshot(schema.type_name, identifier, model)
        options = [path for path in schema.write_only if path not in schema.create_only]
        by_cloud_control(schema, record, identifier, schemas.without(model, options))
        neptune.remove_from_rds(schema.type_name, identifier)

    def delete_imported(type_name: str, physical_id: str, properties: Json, stack: str, logical_id: str) -> None:
        record = record_of_import(_stacks.get(stack, {}), logical_id, physical_id)
        by_stack(type_name, physical_id, properties, stack, logical_id)
        if record:
            cloudcontrol._delete_record(type_name, record["Identifier"])

    cloudcontrol._delete_with_provisioner, stacks._delete_resource = delete_without_template, delete_imported
