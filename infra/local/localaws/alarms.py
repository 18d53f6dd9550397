"""Cloud Control reads alarms from CloudWatch. One on metric math can be created, but nothing evaluates it.

Source: AWS CloudFormation Template Reference, ``AWS::CloudWatch::Alarm``.
"""

from __future__ import annotations

from typing import Any

from . import live

#: AWS returns these lists also if they are empty.
_ACTIONS = ("AlarmActions", "InsufficientDataActions", "OKActions")
#: The properties that ministack drops or invents. An alarm has them only if it was given them.
_OPTIONAL = ("EvaluateLowSampleCountPercentile", "Metrics", "ThresholdMetricId", "TreatMissingData")
_COPIED = ("ActionsEnabled", "AlarmDescription", "ComparisonOperator", "DatapointsToAlarm", "Dimensions",
           "EvaluationPeriods", "ExtendedStatistic", "MetricName", "Namespace", "Period", "Statistic", "Threshold",
           "Unit", *_OPTIONAL)
#: Each key excludes these properties, for which ministack still needs placeholders.
_EXCLUDED = {"ExtendedStatistic": ("Statistic",), "Metrics": ("MetricName", "Namespace", "Period", "Statistic"),
             "ThresholdMetricId": ("Threshold",)}


def _read(parts: live.Parts) -> live.Model | None:
    from ministack.services import cloudwatch

    alarm = cloudwatch._alarms.get(parts["AlarmName"])
    if alarm is None:
        return None

    placeholders = {name for key, names in _EXCLUDED.items() if alarm.get(key) for name in names}
    model = {name: alarm.get(name) for name in _COPIED if name not in placeholders}
    model["Tags"] = live._tags(cloudwatch._resource_tags.get(alarm["AlarmArn"]))

    actions = {name: list(alarm[name]) for name in _ACTIONS}
    return {**parts, "Arn": alarm["AlarmArn"], **live._without_unset(model), **actions}


def _all() -> list[live.Parts]:
    from ministack.services import cloudwatch

    return [{"AlarmName": name} for name in cloudwatch._alarms]


def install() -> None:
    from ministack.services.cloudformation import provisioners

    record = provisioners._cw_metric_alarm_record

    def record_with_math(name: str, properties: dict[str, Any]) -> Any:
        if not properties.get("Metrics"):
            return record(name, properties)
        if "MetricName" in properties:
            raise ValueError("An alarm has either MetricName or Metrics.")
        # An alarm on anomalies has no threshold.
        single = {"Threshold": 0, **properties, "Metrics": None, "MetricName": name, "Namespace": "MetricMath"}
        return record(name, single)

    def complete_record(name: str, properties: dict[str, Any]) -> dict[str, Any]:
        alarm = {key: value for key, value in record_with_math(name, properties).items() if key not in _OPTIONAL}
        return {**alarm, **{key: properties[key] for key in _OPTIONAL if key in properties}}

    provisioners._cw_metric_alarm_record = complete_record
    live.READERS["AWS::CloudWatch::Alarm"] = live.Reader(
        _read, live._identifier_from("AlarmName"), _all, frozenset({"Tags", *_ACTIONS, *_COPIED}))
