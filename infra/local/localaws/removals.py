"""What AWS does with a property that an update through Cloud Control lacks: it resets it, keeps it, or refuses.

Sources: the measurements in ``shared/core/src/schema/removals.txt``, and for the defaults, the resources that
go-to-k/cdk-real-drift has recorded and the API references.
"""

from __future__ import annotations

import copy
import functools
import json
from pathlib import Path
from typing import Any

from .provisioners import Refused

Model = dict[str, Any]

_TABLE = Path(__file__).parents[3] / "shared/core/src/schema/removals.txt"

#: What a read returns for kept properties that no template has set.
_DEFAULTS: dict[str, Model] = {
    "AWS::ApiGateway::RestApi": {"ApiKeySourceType": "HEADER", "DisableExecuteApiEndpoint": False},
    "AWS::ApiGateway::Stage": {"CacheClusterEnabled": False, "TracingEnabled": False},
    "AWS::ApiGatewayV2::Integration": {"ConnectionType": "INTERNET", "TimeoutInMillis": 30000},
    "AWS::ApiGatewayV2::Route": {"ApiKeyRequired": False, "AuthorizationType": "NONE"},
    "AWS::Cognito::UserPoolClient": {"EnablePropagateAdditionalUserContextData": False, "EnableTokenRevocation": True,
                                     "RefreshTokenValidity": 30},
    "AWS::EC2::Subnet": {"MapPublicIpOnLaunch": False},
    "AWS::ECS::Service": {"EnableECSManagedTags": False, "EnableExecuteCommand": False,
                          "HealthCheckGracePeriodSeconds": 0, "PlacementConstraints": [], "PlacementStrategies": []},
    "AWS::ElasticLoadBalancingV2::TargetGroup": {"HealthCheckIntervalSeconds": 30, "HealthyThresholdCount": 5,
                                                 "UnhealthyThresholdCount": 2},
    "AWS::Kinesis::Stream": {"RetentionPeriodHours": 24},
    "AWS::RDS::DBCluster": {"CopyTagsToSnapshot": False, "DeletionProtection": False,
                            "EnableIAMDatabaseAuthentication": False},
    "AWS::RDS::DBInstance": {"BackupRetentionPeriod": 1, "DeletionProtection": False, "MultiAZ": False,
                             "EnableIAMDatabaseAuthentication": False, "PubliclyAccessible": False},
    "AWS::StepFunctions::StateMachine": {"TracingConfiguration": {"Enabled": False}},
}
_DEFAULTS_OF_HTTP_TARGETS: Model = {"HealthCheckPath": "/", "HealthCheckProtocol": "HTTP",
                                    "HealthCheckTimeoutSeconds": 5, "Matcher": {"HttpCode": "200"}}


def add_defaults(type_name: str, model: Model) -> None:
    defaults = _DEFAULTS.get(type_name, {})
    if type_name == "AWS::ElasticLoadBalancingV2::TargetGroup" and model.get("Protocol") == "HTTP":
        defaults = defaults | _DEFAULTS_OF_HTTP_TARGETS
    for name, value in defaults.items():
        model.setdefault(name, copy.deepcopy(value))


@functools.cache
def _measurements() -> dict[tuple[str, str], tuple[str, str]]:
    """Returns the verdict and the conditions, by type and property."""
    rows = [[*line.split(" ", 3), "{}"] for line in _TABLE.read_text().splitlines() if not line.startswith("#")]
    return {(row[0], row[1]): (row[2], row[3]) for row in rows}


def _at(model: Model, pointer: str) -> Any:
    value: Any = model
    for name in pointer.split("/")[1:]:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _hold(conditions: Model, old: Model, desired: Model) -> bool:
    has_sibling = "with" not in conditions or any(_at(desired, path) is not None for path in conditions["with"])
    return (has_sibling
            and all(_at(desired, path) is None for path in conditions.get("without", []))
            and all(_at(old, path) == _at(desired, path) for path in conditions.get("unchanged", []))
            and all(_at(desired, path) in values for path, values in conditions.get("is", {}).items())
            and all(_at(old, path) == value for path, value in conditions.get("was", {}).items()))


def check_update(type_name: str, old: Model, desired: Model) -> None:
    """Refuses an update for a property that it lacks, or gives it the values that stay."""
    kept = {}
    for name in old.keys() - desired.keys():
        verdict, conditions = _measurements().get((type_name, name), ("resets", "{}"))
        has_other_form = name == "DefinitionString" and any(other.startswith("Definition") for other in desired)
        if has_other_form or not _hold(json.loads(conditions), old, desired):
            continue

        if verdict in ("kept", "unsent"):
            kept[name] = old[name]
        # Each removal was measured alone.
        elif verdict == "refused" and all(old.get(other) == desired[other] for other in desired) \
                and len(old) == len(desired) + 1:
            raise Refused("InvalidRequest", f"The property {name} cannot be removed.")
    desired.update(kept)
