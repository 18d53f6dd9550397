"""CloudWatch: an alarm on metric math can be created, which ministack refuses. Nothing evaluates it.

Source: AWS CloudFormation Template Reference, ``AWS::CloudWatch::Alarm``.
"""

from __future__ import annotations

from typing import Any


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

    provisioners._cw_metric_alarm_record = record_with_math
