"""A generated secret obeys all options of ``GenerateSecretString``, which are those of ``GetRandomPassword``.

Source: AWS CloudFormation Template Reference, "AWS::SecretsManager::Secret GenerateSecretString".
"""

from __future__ import annotations

import json
from typing import Any

from .provisioners import Properties, Refused

Json = dict[str, Any]

_SWITCHES = ("ExcludeLowercase", "ExcludeNumbers", "ExcludePunctuation", "ExcludeUppercase", "IncludeSpace",
             "RequireEachIncludedType")


def _password(options: Json) -> str:
    from ministack.services import secretsmanager

    # A template may give numbers and booleans as text.
    request: Json = {name: str(options[name]).lower() == "true" for name in _SWITCHES if name in options}
    request["PasswordLength"] = int(options.get("PasswordLength", 32))
    request["ExcludeCharacters"] = options.get("ExcludeCharacters", "")

    status, _, body = secretsmanager._get_random_password(request)
    response = json.loads(body)
    if status >= 400:
        raise Refused("InvalidRequest", f"{response['message']} (Service: SecretsManager, Status Code: {status})")
    return str(response["RandomPassword"])


def _secret_string(properties: Properties) -> str:
    options = properties.get("GenerateSecretString")
    if options is None or properties.get("SecretString"):
        return str(properties.get("SecretString", ""))

    template, key = options.get("SecretStringTemplate"), options.get("GenerateStringKey")
    if not template and not key:
        return _password(options)
    if not template or not key:
        raise Refused("InvalidRequest", "SecretStringTemplate and GenerateStringKey must both be set or removed")

    try:
        return json.dumps({**json.loads(template), key: _password(options)})
    except (json.JSONDecodeError, TypeError) as error:
        raise Refused("InvalidRequest", "Failed to parse SecretStringTemplate as JSON") from error


def install() -> None:
    from ministack.services.cloudformation import provisioners

    provisioners._sm_secret_string = _secret_string
