"""API Gateway gets the properties of stages, and Cloud Control reads them from there.

Sources: "Stage" in the API References of Amazon API Gateway, versions 1 and 2.
"""

from __future__ import annotations

import uuid
from typing import Any

from . import live
from .provisioners import Properties, Refused, _apply_afterwards, _check_before_create

Json = dict[str, Any]

#: The properties of a stage of a REST API that ministack ignores.
_REST_IGNORED = ("CacheClusterSize", "ClientCertificateId", "DocumentationVersion")
_REST_COPIED = ("CacheClusterEnabled", "DeploymentId", "Description", "TracingEnabled", "Variables", *_REST_IGNORED)
#: The objects in a stage of a REST API, with their names in the service.
_REST_OBJECTS = {"AccessLogSetting": "accessLogSettings", "CanarySetting": "canarySettings"}
_V2_COPIED = ("AutoDeploy", "ClientCertificateId", "DeploymentId", "Description", "Tags")


def _field(name: str) -> str:
    return name[0].lower() + name[1:]


def _to_fields(properties: Json | None) -> Json:
    return {_field(name): value for name, value in (properties or {}).items()}


def _to_properties(fields: Json | None) -> Json:
    return {name[0].upper() + name[1:]: value for name, value in (fields or {}).items()}


# -- REST APIs ---------------------------------------------------------------

def _generate_missing_names(handlers: Json) -> None:
    """Gives a stage a name if its template has none, as the handler of AWS does."""
    create, update = handlers["create"], handlers["update"]

    def create_named(logical_id: str, properties: Properties, stack: str) -> Any:
        return create(logical_id, {"StageName": uuid.uuid4().hex[:12], **properties}, stack)

    def update_named(name: str, old: Properties, new: Properties, *rest: Any) -> Any:
        return update(name, {"StageName": name, **old}, {"StageName": name, **new}, *rest)

    handlers.update(create=create_named, update=update_named)


def _apply_rest(name: str, _: Properties, properties: Properties) -> None:
    from ministack.services import apigateway_v1

    api = properties["RestApiId"]
    stage = apigateway_v1._stages_v1.get(api, {}).get(name)
    if stage is None:
        raise Refused("InvalidRequest", "Invalid Stage identifier specified")

    stage.update({_field(key): properties.get(key) for key in _REST_IGNORED})
    stage.update({field: _to_fields(properties.get(key)) or None for key, field in _REST_OBJECTS.items()})
    stage["accessLogSettings"] = stage["accessLogSettings"] or {}
    stage["cacheClusterEnabled"] = str(properties.get("CacheClusterEnabled")).lower() == "true"

    # TagResource writes to another store than GetStage reads, so both get the same map.
    apigateway_v1._v1_tags[f"{apigateway_v1._rest_api_arn(api)}/stages/{name}"] = stage["tags"]


def _method_setting(key: str, fields: Json) -> live.Model:
    from ministack.services.cloudformation import provisioners

    path, _, method = key.rpartition("/")
    values = {name: fields[field] for name, field in provisioners._APIGW_METHOD_SETTING_FIELDS if field in fields}
    return {"ResourcePath": "/" + path.removeprefix("/"), "HttpMethod": method, **values}


def _read_rest(parts: live.Parts) -> live.Model | None:
    from ministack.services import apigateway_v1

    stage = apigateway_v1._stages_v1.get(parts["RestApiId"], {}).get(parts.get("StageName"))
    if stage is None:
        return None

    return live._without_unset({
        **parts,
        **{name: stage.get(_field(name)) for name in _REST_COPIED},
        **{name: _to_properties(stage.get(field)) for name, field in _REST_OBJECTS.items()},
        "MethodSettings": [_method_setting(key, fields) for key, fields in stage["methodSettings"].items()],
        "Tags": live._tags(stage["tags"]),
    })


def _all_rest() -> list[live.Parts]:
    from ministack.services import apigateway_v1

    return [{"RestApiId": api, "StageName": name}
            for api, stages in apigateway_v1._stages_v1.items() for name in stages]


# -- HTTP and WebSocket APIs -------------------------------------------------

def _check_v2_api_exists(properties: Properties) -> None:
    from ministack.services import apigateway

    if properties["ApiId"] not in apigateway._apis:
        raise Refused("NotFound", f"Invalid API identifier specified {properties['ApiId']}")


def _apply_v2(_physical_id: str, _: Properties, properties: Properties) -> None:
    from ministack.services import apigateway

    api, name = properties["ApiId"], properties["StageName"]
    stage = apigateway._stages[api][name]

    # ministack stores these settings under the names of the template, which no client of the service reads.
    stage["defaultRouteSettings"] = _to_fields(properties.get("DefaultRouteSettings"))
    stage["routeSettings"] = {route: _to_fields(settings)
                              for route, settings in properties.get("RouteSettings", {}).items()}

    # TagResource writes to another store than GetStage reads, so both get the same map.
    apigateway._api_tags[apigateway._api_resource_arn(api, "stages", name)] = stage["tags"]


def _read_v2(parts: live.Parts) -> live.Model | None:
    from ministack.services import apigateway

    stage = apigateway._stages.get(parts["ApiId"], {}).get(parts.get("StageName"))
    if stage is None:
        return None

    optional = {name: stage.get(_field(name)) for name in _V2_COPIED}
    optional["AccessLogSettings"] = _to_properties(stage.get("accessLogSettings"))
    return {
        **parts,
        **live._without_unset(optional),
        "DefaultRouteSettings": {"DetailedMetricsEnabled": False, **_to_properties(stage["defaultRouteSettings"])},
        "RouteSettings": {route: _to_properties(settings) for route, settings in stage["routeSettings"].items()},
        "StageVariables": stage["stageVariables"],
    }


def _all_v2() -> list[live.Parts]:
    from ministack.services import apigateway

    return [{"ApiId": api, "StageName": name} for api, stages in apigateway._stages.items() for name in stages]


def install() -> None:
    from ministack.services.cloudformation import provisioners

    handlers = provisioners._RESOURCE_HANDLERS
    _generate_missing_names(handlers["AWS::ApiGateway::Stage"])
    _apply_afterwards(handlers["AWS::ApiGateway::Stage"], _apply_rest)
    live.READERS["AWS::ApiGateway::Stage"] = live.Reader(
        _read_rest, lambda _: None, _all_rest, frozenset({"MethodSettings", "Tags", *_REST_COPIED, *_REST_OBJECTS}))

    _check_before_create(handlers["AWS::ApiGatewayV2::Stage"], _check_v2_api_exists)
    _apply_afterwards(handlers["AWS::ApiGatewayV2::Stage"], _apply_v2)
    live.READERS["AWS::ApiGatewayV2::Stage"] = live.Reader(
        _read_v2, live._identifier_from("ApiId", "StageName"), _all_v2,
        frozenset({"AccessLogSettings", "DefaultRouteSettings", "RouteSettings", "StageVariables", *_V2_COPIED}))
