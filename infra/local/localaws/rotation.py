"""Rotation of secrets: schedules, and the macros with which CloudFormation makes functions that rotate.

``AWS::Serverless-2016-10-31`` makes an application of the Serverless Application Repository a nested stack, and
``AWS::SecretsManager-…`` does so for ``HostedRotationLambda``. There is only one application: a function that rotates.

Sources: AWS CloudFormation Template Reference, "``AWS::SecretsManager`` transform"; AWS SAM Developer Guide,
"``AWS::Serverless::Application``"; AWS Secrets Manager User Guide, "Troubleshoot Secrets Manager rotation".
"""

from __future__ import annotations

import json
import uuid
from typing import Any

from .provisioners import Refused

Template = dict[str, Any]
Properties = dict[str, Any]

_SCHEDULE = "AWS::SecretsManager::RotationSchedule"
_APPLICATION = "AWS::Serverless::Application"
_HOSTED = "HostedRotationLambda"
_URL = "https://s3.amazonaws.com/awsserverlessrepo-changesets/rotation.json"

#: The parameters of the applications for rotation that AWS publishes.
_PARAMETERS = ("endpoint", "excludeCharacters", "functionName", "kmsKeyArn", "masterSecretArn", "masterSecretKmsKeyArn",
               "superuserSecretArn", "superuserSecretKmsKeyArn", "vpcSecurityGroupIds", "vpcSubnetIds")


def _application() -> Template:
    trust = {"Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "lambda.amazonaws.com"}}]}
    function = {"Handler": "index.handler", "Runtime": "python3.12", "Role": {"Fn::GetAtt": ["Role", "Arn"]},
                "FunctionName": {"Ref": "functionName"}, "Code": {"ZipFile": "def handler(event, context): pass"}}
    permission = {"Action": "lambda:InvokeFunction", "Principal": "secretsmanager.amazonaws.com",
                  "FunctionName": {"Ref": "Function"}}
    return {
        "Parameters": {name: {"Type": "String", **({} if name == "functionName" else {"Default": ""})}
                       for name in _PARAMETERS},
        "Resources": {
            "Role": {"Type": "AWS::IAM::Role", "Properties": {"AssumeRolePolicyDocument": trust}},
            "Function": {"Type": "AWS::Lambda::Function", "Properties": function},
            "Permission": {"Type": "AWS::Lambda::Permission", "Properties": permission},
        },
        "Outputs": {"RotationLambdaARN": {"Value": {"Fn::GetAtt": ["Function", "Arn"]}}},
    }


def _nested(properties: Properties) -> Properties:
    """Returns the resource that a macro makes of an application. Its template has another address each time.

    Source: AWS Serverless Application Repository API Reference, ``CreateCloudFormationTemplate``.
    """
    tags = [{"Key": key, "Value": value} for key, value in properties.get("Tags", {}).items()]
    others = {name: value for name, value in properties.items() if name not in ("Location", "Tags")}
    url = f"{_URL}?X-Amz-Signature={uuid.uuid4().hex}"
    return {"Type": "AWS::CloudFormation::Stack", "Properties": {**others, "TemplateURL": url, "Tags": tags}}


def check_permission(macro: str) -> None:
    """Source: serverless-application-model issue 186."""
    from ministack import app
    from ministack.core import iam_evaluator
    from ministack.core.responses import get_region

    request = iam_evaluator._signed_request.get()
    action = "cloudformation:CreateChangeSet"
    arn = f"arn:aws:cloudformation:{get_region()}:aws:transform/{macro.removeprefix('AWS::')}"
    if app.AUTH and request and iam_evaluator.enforce(request.access_key_id, action, "cloudformation", get_region(),
                                                      resource_arn=arn):
        raise ValueError(f"The caller is not authorized to perform: {action} on resource: {arn}")


def expand(template: Template) -> Template:
    """Carries out the macros that a template declares, and refuses what needs one that it does not declare."""
    declared = template.get("Transform") or []
    names = [declared] if isinstance(declared, str) else list(declared)
    for name in names:
        check_permission(name)
    resources = dict(template.get("Resources") or {})
    for logical_id, resource in list(resources.items()):
        properties = resource.get("Properties", {})
        if resource["Type"] == _APPLICATION and "AWS::Serverless-2016-10-31" in names:
            if not isinstance(properties.get("Location"), str) and "SemanticVersion" not in properties["Location"]:
                raise ValueError(f"Transform AWS::Serverless-2016-10-31 failed with: Resource with id [{logical_id}] is "
                                 "invalid. Resource is missing the required [SemanticVersion] property.")
            resources[logical_id] = {**resource, **_nested(properties)}
        if resource["Type"] == _SCHEDULE and _HOSTED in properties:
            if not any(name.startswith("AWS::SecretsManager-") for name in names):
                raise ValueError(f"{_HOSTED} needs the transform AWS::SecretsManager-2024-09-16")
            if "RotationLambdaARN" in properties:
                raise ValueError("Can only specify either HostedRotationLambda or RotationLambdaARN.")
            name = properties[_HOSTED].get("RotationLambdaName", f"SecretsManager{logical_id}")
            function = f"{logical_id}{_HOSTED}"
            resources[function] = _nested({"Parameters": {"functionName": name}})
            others = {key: value for key, value in properties.items() if key != _HOSTED}
            arn = {"Fn::GetAtt": [function, "Outputs.RotationLambdaARN"]}
            resources[logical_id] = {**resource, "Properties": {**others, "RotationLambdaARN": arn}}
    left = [name for name in names if not str(name).startswith(("AWS::Serverless-", "AWS::SecretsManager-"))]
    # CloudFormation also carries out an update that changes nothing, if the template has a macro (LocalStack's test
    # `test_update_stack_with_same_template_withoutchange_transformation`, recorded on AWS).
    metadata = {**template.get("Metadata", {}), **({"expanded": uuid.uuid4().hex} if left != names else {})}
    expanded = {**template, "Metadata": metadata, "Resources": resources, "Transform": left}
    if not left:
        del expanded["Transform"]
    return expanded


def _expand_macros() -> None:
    from ministack.services.cloudformation import changesets, engine, handlers, helpers

    original, resolve = engine._apply_transforms, helpers._resolve_template

    def apply(template: Template, *arguments: Any, **named: Any) -> Any:
        return original(expand(template), *arguments, **named)

    def resolve_template(params: dict[str, Any]) -> Any:
        is_application = str((params.get("TemplateURL") or [""])[0]).startswith(_URL)
        return (json.dumps(_application()), None) if is_application else resolve(params)

    for module in (changesets, engine, handlers):
        module._apply_transforms = apply
    helpers._resolve_template = resolve_template


def _check_function(arn: str | None) -> None:
    """Refuses a function that does not exist, or that Secrets Manager may not invoke."""
    from ministack.services import lambda_svc

    function = lambda_svc._functions.get((arn or "").rsplit(":", 1)[-1])
    principals = [statement["Principal"] for statement in function["policy"]["Statement"]] if function else []
    if "secretsmanager.amazonaws.com" not in json.dumps(principals):
        raise Refused("AccessDenied", "Secrets Manager cannot invoke the specified Lambda function. Ensure that the function "
                                      "policy grants access to the principal secretsmanager.amazonaws.com.")


def _schedule() -> dict[str, Any]:
    """Returns the handlers for schedules. Without an own function, one that a service manages rotates the secret."""
    from ministack.services import secretsmanager

    def write(properties: Properties) -> tuple[str, dict[str, Any]]:
        if "ExternalSecretRotationRoleArn" not in properties:
            _check_function(properties.get("RotationLambdaARN"))
        status, _, body = secretsmanager._rotate_secret(properties)
        answer = json.loads(body)
        if status >= 400:
            raise Refused("InvalidRequest", answer["message"])
        return answer["ARN"], {"Id": answer["ARN"]}

    def delete(arn: str, _: Properties) -> None:
        _, secret = secretsmanager._resolve(arn)
        if secret:
            secret["RotationEnabled"] = False
            secret.pop("RotationLambdaARN", None)
            secret.pop("RotationRules", None)

    return {"create": lambda logical_id, properties, stack: write(properties),
            "update": lambda arn, old, new, stack: write(new), "delete": delete}


def install() -> None:
    from ministack.services.cloudformation import provisioners

    provisioners._RESOURCE_HANDLERS[_SCHEDULE] = _schedule()
    _expand_macros()
