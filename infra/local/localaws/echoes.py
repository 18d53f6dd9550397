"""Values that Cloud Control returns with a read and refuses in an update.

Sources: `src/revert` of go-to-k/cdk-real-drift and `src/provisioning/cc-read-back-*.ts` of go-to-k/cdkd, which have
met each of them in a real account.
"""

from __future__ import annotations

from typing import Any

from .provisioners import Refused

Model = dict[str, Any]

_RUNTIME_FEATURES = ("EKS_RUNTIME_MONITORING", "RUNTIME_MONITORING")


def add(type_name: str, model: Model) -> None:
    """Adds what a read returns beside the desired state."""
    if type_name == "AWS::ApiGatewayV2::Stage" and model.get("AutoDeploy"):
        model.setdefault("DeploymentId", "1axai8")
    elif type_name == "AWS::Glue::Job" and "WorkerType" in model:
        model.update(MaxCapacity=model.get("NumberOfWorkers", 10), AllocatedCapacity=model.get("NumberOfWorkers", 10))
    elif type_name == "AWS::OpenSearchService::Domain":
        model.setdefault("AdvancedOptions", {}).setdefault("override_main_response_version", "false")
        model.setdefault("AIMLOptions", {"S3VectorsEngine": {"Enabled": False}})
    elif type_name == "AWS::RDS::DBInstance" and model.get("StorageType") == "gp3":
        model.setdefault("Iops", 3000)
        model.setdefault("StorageThroughput", 125)
    elif type_name == "AWS::DataSync::Task":
        model.setdefault("Name", "")
        model.setdefault("Schedule", {})
    elif type_name == "AWS::ImageBuilder::InfrastructureConfiguration":
        model.setdefault("ResourceTags", {})
    elif type_name == "AWS::StepFunctions::StateMachineAlias":
        model.setdefault("RoutingConfiguration", [{"StateMachineVersionArn": "arn:version", "Weight": 100}])
    elif type_name == "AWS::Bedrock::Flow":
        model.setdefault("Definition", {"Nodes": [{"Name": "In", "Type": "Input"}]})
    elif type_name == "AWS::Connect::User":
        model.setdefault("VoiceEnhancementConfigs", [{"Channel": "VOICE"}])
    elif type_name == "AWS::ElasticLoadBalancingV2::ListenerRule":
        for condition in model.get("Conditions", []):
            if "PathPatternConfig" in condition:
                condition["Values"] = condition["PathPatternConfig"].get("Values", [])
    elif type_name == "AWS::GuardDuty::Detector":
        model.setdefault("DataSources", {"S3Logs": {"Enable": True}})
        model.setdefault("Features", [{"Name": name, "Status": "DISABLED"} for name in _RUNTIME_FEATURES])


def _refusal(type_name: str, model: Model) -> str | None:
    if type_name == "AWS::ApiGatewayV2::Stage" and model.get("AutoDeploy") and "DeploymentId" in model:
        return "A stage that deploys by itself accepts no deployment."
    if type_name == "AWS::Glue::Job" and "WorkerType" in model and {"AllocatedCapacity", "MaxCapacity"} & model.keys():
        return "A job with a type of workers accepts no capacity."
    if model.get("AIMLOptions", {}).get("S3VectorsEngine") == {"Enabled": False}:
        return "The instances of this domain have no engine for vectors."
    if type_name == "AWS::DataSync::Task" and model.get("Schedule") == {}:
        return "A schedule needs an expression."
    if type_name == "AWS::ImageBuilder::InfrastructureConfiguration" and model.get("ResourceTags") == {}:
        return "The map resourceTags needs an item."
    has_both_ways = {"RoutingConfiguration", "DeploymentPreference"} <= model.keys()
    if type_name == "AWS::StepFunctions::StateMachineAlias" and has_both_ways:
        return "An alias accepts either routes or a deployment."
    if type_name == "AWS::Bedrock::Flow" and {"Definition", "DefinitionString"} <= model.keys():
        return "A flow accepts its definition in one form."
    if "override_main_response_version" in model.get("AdvancedOptions", {}):
        return "The advanced option override_main_response_version is not recognized."
    if type_name == "AWS::ElasticLoadBalancingV2::ListenerRule" and any(
            {"Values", "PathPatternConfig"} <= condition.keys() for condition in model.get("Conditions", [])):
        return "A condition accepts its values in one form."
    if type_name == "AWS::GuardDuty::Detector" and "Features" in model:
        names = {feature["Name"] for feature in model["Features"]}
        if "DataSources" in model or names >= set(_RUNTIME_FEATURES):
            return "A detector accepts each feature in one form."
    return None


def check_update(type_name: str, desired: Model) -> None:
    """Refuses an update that repeats such a value."""
    refusal = _refusal(type_name, desired)
    if refusal is not None:
        raise Refused("InvalidRequest", refusal)
