"""ECR: images whose layers exist, uploads in parts, and the registry protocol with the permissions of its callers.

- The actions for layers and images check what ECR checks, and fail with its errors.
- Layers are files below ``STATE_DIR``, because they can have gigabytes. A repository has a folder for its layers.
- The registry protocol (``/v2/…``) needs a token of ``GetAuthorizationToken``. Each request needs the permission for
  the action of the API that it stands for.
- Layers are downloaded from URLs that need no credentials, like the presigned URLs of S3.
"""

from __future__ import annotations

import asyncio
import base64
import dataclasses
import hashlib
import json
import os
import re
import secrets
import shutil
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ministack import app
from ministack.core import iam_actions, iam_evaluator, persistence, responses, router
from ministack.services import ecr

Data = dict[str, Any]
Answer = tuple[int, dict[str, str], Any]

#: The limits of ECR. All parts of a layer except the last one need the minimum size.
MAXIMUM_PART, MINIMUM_PART, RECOMMENDED_PART = 20_971_520, 5 * 1024 * 1024, 10_485_760
MAXIMUM_MANIFEST = 4_194_304
DOWNLOAD_SECONDS, TOKEN_SECONDS = 3600, 12 * 3600

_IMAGES = ("application/vnd.docker.distribution.manifest.v2+json", "application/vnd.oci.image.manifest.v1+json")
_INDEXES = ("application/vnd.docker.distribution.manifest.list.v2+json", "application/vnd.oci.image.index.v1+json")
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_DOWNLOADS = "/_local/layers/"

#: The folder for layers, uploads and unpacked images.
FOLDER = Path(persistence.STATE_DIR) / "ecr"
_lock = threading.Lock()


class EcrError(Exception):
    """An error of the API. `members` are those that the error has besides its message."""

    def __init__(self, code: str, message: str, **members: Any) -> None:
        super().__init__(message)
        self.code, self.members = code, members


def _invalid(parameter: str, constraint: str) -> EcrError:
    return EcrError("InvalidParameterException",
                    f"Invalid parameter at '{parameter}' failed to satisfy constraint: '{constraint}'")


# -- repositories and manifests ------------------------------------------------

def _place(name: str) -> str:
    return f"the repository with name '{name}' in the registry with id '{responses.get_account_id()}'"


def _repository(data: Data) -> str:
    """Returns the name of the repository that a request names, if it exists."""
    name, registry = data.get("repositoryName", ""), data.get("registryId") or responses.get_account_id()
    if registry != responses.get_account_id() or name not in ecr._repositories:
        raise EcrError("RepositoryNotFoundException",
                       f"The repository with name '{name}' does not exist in the registry with id '{registry}'")
    return name


def _layers_folder(name: str) -> Path:
    # A tilde cannot be in the name of a repository.
    return FOLDER / "layers" / responses.get_account_id() / responses.get_region() / name.replace("/", "~")


def layer_file(name: str, digest: str) -> Path:
    return _layers_folder(name) / digest.removeprefix("sha256:")


def _has_layer(name: str, digest: str) -> bool:
    return _DIGEST.fullmatch(digest) is not None and layer_file(name, digest).exists()


@dataclasses.dataclass(frozen=True)
class Manifest:
    media_type: str
    #: The digest of the configuration, or None for an index.
    config: str | None
    #: The digests of the layers of an image.
    layers: tuple[str, ...]
    #: The digests of the images of an index.
    images: tuple[str, ...]


def _read_manifest(text: str, media_type: str | None = None) -> Manifest:
    """Reads a manifest. Its media type comes from the request or else from the manifest itself."""
    try:
        document = json.loads(text)
        media_type = media_type or document["mediaType"]
        if media_type in _INDEXES:
            return Manifest(media_type, None, (), tuple(one["digest"] for one in document["manifests"]))
        layers = tuple(one["digest"] for one in document["layers"])
        config = document["config"]["digest"]
    except (ValueError, KeyError, TypeError):
        raise _invalid("ImageManifest", "Invalid JSON syntax") from None
    if media_type not in _IMAGES:
        raise _invalid("ImageManifestMediaType", "Unsupported manifest media type")
    if not layers:
        raise _invalid("ImageManifest", "Image has to have at least 1 layer")
    return Manifest(media_type, config, layers, ())


def manifest_of(image: Data) -> Manifest:
    return _read_manifest(image["imageManifest"], image["imageManifestMediaType"])


def _size(name: str, image: Data) -> int:
    """Returns the size of the layers of an image, or that of the largest image of an index."""
    manifest = manifest_of(image)
    if manifest.images:
        return max(_size(name, one) for one in ecr._images[name] if one["imageDigest"] in manifest.images)
    return sum(layer_file(name, digest).stat().st_size for digest in manifest.layers)


def _find(name: str, image_id: Data) -> tuple[Data | None, str, str]:
    """Finds an image. Returns it, or the code and the reason of a failure."""
    digest, tag = image_id.get("imageDigest"), image_id.get("imageTag")
    if not digest and not tag:
        return None, "MissingDigestAndTag", "Invalid request parameters: both tag and digest cannot be null"
    if digest and not _DIGEST.fullmatch(digest):
        return None, "InvalidImageDigest", "Invalid request parameters: image digest should satisfy the regex"
    tagged = next((image for image in ecr._images[name] if tag in image["imageTags"]), None) if tag else None
    found = next((image for image in ecr._images[name] if image["imageDigest"] == digest), None) if digest else tagged
    if found and tag and found is not tagged:
        return None, "ImageTagDoesNotMatchDigest", "The tag does not refer to the image with the digest"
    return found, "" if found else "ImageNotFound", "" if found else "Requested image not found"


def find_image(name: str, image_id: Data) -> Data | None:
    """Returns an image of a repository in the account and Region of the request, or None if it does not exist."""
    return _find(name, image_id)[0] if name in ecr._repositories else None


def _page(data: Data, entries: list[Any], member: str) -> Data:
    """Returns a page of a list. A token is the number of entries on earlier pages."""
    size, first = data.get("maxResults", 100), data.get("nextToken") or "0"
    if not 1 <= size <= 1000:
        raise _invalid("maxResults", "Member must be between 1 and 1000")
    if not first.isdigit():
        raise _invalid("nextToken", "Invalid token")
    end = int(first) + size
    return {member: entries[int(first):end], **({"nextToken": str(end)} if end < len(entries) else {})}


def _selected(data: Data, images: list[Data]) -> list[Data]:
    status = (data.get("filter") or {}).get("tagStatus", "ANY")
    return [image for image in images if status == "ANY" or (status == "TAGGED") == bool(image["imageTags"])]


# -- images --------------------------------------------------------------------

def _ids(image: Data) -> list[Data]:
    """Returns an identifier for each tag of an image, or one without a tag if it has none."""
    digest = {"imageDigest": image["imageDigest"]}
    return [{**digest, "imageTag": tag} for tag in image["imageTags"]] or [digest]


def _list_images(data: Data) -> Data:
    images = _selected(data, ecr._images[_repository(data)])
    return _page(data, [identifier for image in images for identifier in _ids(image)], "imageIds")


def _describe_images(data: Data) -> Data:
    name = _repository(data)
    images = []
    for image_id in data.get("imageIds") or []:
        image = _find(name, image_id)[0]
        if image is None:
            raise EcrError("ImageNotFoundException",
                           f"The image with imageId {{imageDigest:'{image_id.get('imageDigest', 'null')}', "
                           f"imageTag:'{image_id.get('imageTag', 'null')}'}} does not exist within {_place(name)}")
        if image not in images:
            images.append(image)
    page = _page(data, images or _selected(data, ecr._images[name]), "imageDetails")
    return {**page, "imageDetails": [{
        "registryId": responses.get_account_id(), "repositoryName": name, "imageDigest": image["imageDigest"],
        **({"imageTags": image["imageTags"]} if image["imageTags"] else {}), "imageSizeInBytes": _size(name, image),
        "imagePushedAt": image["imagePushedAt"], "imageManifestMediaType": image["imageManifestMediaType"],
    } for image in page["imageDetails"]]}


def _batch_get_image(data: Data) -> Data:
    name, accepted = _repository(data), data.get("acceptedMediaTypes")
    images, failures = [], []
    for image_id in data["imageIds"]:
        image, code, reason = _find(name, image_id)
        if image and accepted and image["imageManifestMediaType"] not in accepted:
            image, code, reason = None, "ImageNotFound", "Requested image not found"
        if image is None:
            failures.append({"imageId": image_id, "failureCode": code, "failureReason": reason})
        else:
            images.append(_image_shape(name, image, image_id.get("imageTag")))
    return {"images": images, "failures": failures}


def _image_shape(name: str, image: Data, tag: str | None) -> Data:
    return {"registryId": responses.get_account_id(), "repositoryName": name,
            "imageId": {"imageDigest": image["imageDigest"], **({"imageTag": tag} if tag else {})},
            "imageManifest": image["imageManifest"], "imageManifestMediaType": image["imageManifestMediaType"]}


def _put_image(data: Data) -> Data:
    name, text, tag = _repository(data), data["imageManifest"], data.get("imageTag")
    if len(text.encode()) > MAXIMUM_MANIFEST:
        raise _invalid("imageManifest", f"Member must have length less than or equal to {MAXIMUM_MANIFEST}")
    manifest = _read_manifest(text, data.get("imageManifestMediaType"))
    digest = "sha256:" + hashlib.sha256(text.encode()).hexdigest()
    if data.get("imageDigest", digest) != digest:
        raise EcrError("ImageDigestDoesNotMatchException",
                       f"The image with digest '{data['imageDigest']}' in {_place(name)} does not match the image "
                       "digest that Amazon ECR has calculated.")
    _check_references(name, manifest)
    images = ecr._images[name]
    image = next((one for one in images if one["imageDigest"] == digest), None)
    if image and (not tag or tag in image["imageTags"]):
        known = f"Image with digest '{digest}'" + (f" and tag '{tag}'" if tag else "")
        raise EcrError("ImageAlreadyExistsException", f"{known} already exists in {_place(name)}")
    previous = next((one for one in images if tag in one["imageTags"]), None)
    if previous:
        if ecr._repositories[name]["imageTagMutability"] == "IMMUTABLE":
            raise EcrError("ImageTagAlreadyExistsException",
                           f"The image tag '{tag}' already exists in the '{name}' repository and cannot be "
                           "overwritten because the repository is immutable.")
        previous["imageTags"].remove(tag)
    if image is None:
        image = {"imageDigest": digest, "imageManifest": text, "imageManifestMediaType": manifest.media_type,
                 "imageTags": [], "imagePushedAt": int(time.time())}
        images.append(image)
    if tag:
        image["imageTags"].append(tag)
    return {"image": _image_shape(name, image, tag)}


def _check_references(name: str, manifest: Manifest) -> None:
    """Refuses a manifest whose layers or images are not in the repository."""
    required = [manifest.config, *manifest.layers] if manifest.config else []
    layers = [digest for digest in dict.fromkeys(required) if not _has_layer(name, digest)]
    known = {image["imageDigest"] for image in ecr._images[name]}
    images = [digest for digest in manifest.images if digest not in known]
    for kind, code, missing in (("Layers", "LayersNotFoundException", layers),
                                ("Images", "ReferencedImagesNotFoundException", images)):
        if missing:
            raise EcrError(code, f"{kind} with digests '[{', '.join(missing)}]' required for pushing image into "
                                 f"{_place(name).removeprefix('the ')} do not exist")


def _batch_delete_image(data: Data) -> Data:
    name = _repository(data)
    images, deleted, failures = ecr._images[name], [], []
    for image_id in data["imageIds"]:
        image, code, reason = _find(name, image_id)
        tag = image_id.get("imageTag")
        if image and tag and len(image["imageTags"]) > 1:
            image["imageTags"].remove(tag)
            deleted.append({"imageDigest": image["imageDigest"], "imageTag": tag})
            continue
        indexes = [one["imageDigest"] for one in images if image and image["imageDigest"] in manifest_of(one).images]
        if indexes:
            code = "ImageReferencedByManifestList"
            reason = f"Requested image referenced by manifest list: [{', '.join(indexes)}]"
        if code:
            failures.append({"imageId": image_id, "failureCode": code, "failureReason": reason})
        else:
            images.remove(image)
            deleted += _ids(image)
    return {"imageIds": deleted, "failures": failures}


# -- layers --------------------------------------------------------------------

@dataclasses.dataclass
class Upload:
    """A layer that is being uploaded. Its parts are appended to a file as they arrive."""

    repository: Path
    file: Path
    size: int = 0
    hash: Any = dataclasses.field(default_factory=hashlib.sha256)
    #: The size of the first part, which the registry protocol reports for all parts.
    first_part: int = 0
    last_part: int = 0
    #: Whether a part that is not the last one is smaller than ECR allows.
    has_small_part: bool = False

    def append(self, part: bytes) -> None:
        with open(self.file, "ab") as file:
            file.write(part)
        self.hash.update(part)
        self.has_small_part |= 0 < self.last_part < MINIMUM_PART
        self.first_part = self.first_part or len(part)
        self.last_part = len(part)
        self.size += len(part)


_uploads: dict[str, Upload] = {}


def _initiate_layer_upload(data: Data) -> Data:
    name, upload = _repository(data), responses.new_uuid()
    file = FOLDER / "uploads" / upload
    file.parent.mkdir(parents=True, exist_ok=True)
    _uploads[upload] = Upload(_layers_folder(name), file)
    return {"uploadId": upload, "partSize": RECOMMENDED_PART}


def _upload(name: str, upload_id: str) -> Upload:
    upload = _uploads.get(upload_id)
    if upload is None or upload.repository != _layers_folder(name):
        raise EcrError("UploadNotFoundException", f"The upload with id '{upload_id}' does not exist in {_place(name)}")
    return upload


def _append(name: str, upload_id: str, first: int, last: int, part: bytes) -> Upload:
    """Appends a part to an upload, if it follows the previous one."""
    upload = _upload(name, upload_id)
    if first != upload.size or last - first + 1 != len(part):
        received = {"lastValidByteReceived": upload.size - 1} if upload.size else {}
        raise EcrError("InvalidLayerPartException",
                       f"Layer part is not consecutive to the previous one of the upload with id '{upload_id}' in "
                       f"{_place(name)}", registryId=responses.get_account_id(), repositoryName=name,
                       uploadId=upload_id, **received)
    upload.append(part)
    return upload


def _upload_layer_part(data: Data) -> Data:
    name, part = _repository(data), base64.b64decode(data["layerPartBlob"])
    if len(part) > MAXIMUM_PART:
        raise _invalid("layerPartBlob", f"Member must have length less than or equal to {MAXIMUM_PART}")
    upload = _append(name, data["uploadId"], data["partFirstByte"], data["partLastByte"], part)
    return {"registryId": responses.get_account_id(), "repositoryName": name, "uploadId": data["uploadId"],
            "lastByteReceived": upload.size - 1}


def _finish(name: str, upload_id: str, digests: list[str]) -> str:
    """Makes a complete upload a layer of the repository, and returns its digest."""
    upload = _upload(name, upload_id)
    digest = "sha256:" + upload.hash.hexdigest()
    if not upload.size:
        raise EcrError("EmptyUploadException", f"The upload with id '{upload_id}' has no layer parts")
    if digest not in digests:
        raise EcrError("InvalidLayerException", "None of the provided layer digests match the calculated layer digest")
    del _uploads[upload_id]
    if _has_layer(name, digest):
        upload.file.unlink()
        raise EcrError("LayerAlreadyExistsException", f"The layer with digest '{digest}' already exists in "
                                                      f"{_place(name)}")
    upload.repository.mkdir(parents=True, exist_ok=True)
    upload.file.rename(layer_file(name, digest))
    return digest


def _complete_layer_upload(data: Data) -> Data:
    name, upload_id = _repository(data), data["uploadId"]
    if _upload(name, upload_id).has_small_part:
        raise EcrError("LayerPartTooSmallException", f"Layer parts must be at least {MINIMUM_PART} bytes in size")
    return {"registryId": responses.get_account_id(), "repositoryName": name, "uploadId": upload_id,
            "layerDigest": _finish(name, upload_id, data["layerDigests"])}


def _batch_check_layer_availability(data: Data) -> Data:
    name, digests = _repository(data), data["layerDigests"]
    if not 1 <= len(digests) <= 100:
        raise _invalid("layerDigests", "Member must have length less than or equal to 100")
    failures = [{"layerDigest": digest, "failureCode": "InvalidLayerDigest",
                 "failureReason": "Invalid request parameters: layer digest should satisfy the regex"}
                for digest in digests if not _DIGEST.fullmatch(digest)]
    return {"failures": failures, "layers": [
        {"layerDigest": digest, "layerAvailability": "AVAILABLE", "layerSize": layer_file(name, digest).stat().st_size}
        if _has_layer(name, digest) else {"layerDigest": digest, "layerAvailability": "UNAVAILABLE"}
        for digest in digests if _DIGEST.fullmatch(digest)]}


def _get_download_url(data: Data) -> Data:
    name, digest = _repository(data), data["layerDigest"]
    if not _has_layer(name, digest):
        raise EcrError("LayersNotFoundException", f"The layer with digest '{digest}' does not exist within "
                                                  f"{_place(name)}")
    manifests = [manifest_of(image) for image in ecr._images[name]]
    if not any(digest == manifest.config or digest in manifest.layers for manifest in manifests):
        raise EcrError("LayerInaccessibleException", f"The layer with digest '{digest}' is not associated with an "
                                                     f"image in {_place(name)}")
    token = secrets.token_urlsafe(32)
    _downloads[token] = layer_file(name, digest), time.time() + DOWNLOAD_SECONDS
    return {"downloadUrl": f"{os.environ['AWS_ENDPOINT_URL']}{_DOWNLOADS}{token}", "layerDigest": digest}


# -- downloads -----------------------------------------------------------------

#: The file and the expiry of each URL for a download, by the token in the URL.
_downloads: dict[str, tuple[Path, float]] = {}


def _requested_bytes(header: str | None, size: int) -> tuple[int, int] | None:
    """Returns the first byte of a `Range` header and the one after its last. Returns None if there are no such bytes.

    Without a valid header, these are all bytes.
    """
    match = re.fullmatch(r"bytes=(\d*)-(\d*)", header or "")
    if not match or match[0] == "bytes=-":
        return 0, size
    if not match[1]:
        first, end = max(size - int(match[2]), 0), size
    else:
        first, end = int(match[1]), min(int(match[2]) + 1, size) if match[2] else size
    return (first, end) if first < end else None


def _s3_error(status: int, code: str, message: str) -> Answer:
    return status, {"Content-Type": "application/xml"}, (
        f'<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>'
    ).encode()


def _download(token: str, headers: dict[str, str]) -> Answer:
    """Answers a request for a layer as S3 answers one with a presigned URL."""
    if "authorization" in headers:
        return _s3_error(400, "InvalidArgument", "Only one auth mechanism allowed; only the X-Amz-Algorithm query "
                         "parameter, Signature query string parameter or the Authorization header should be specified")
    path, expiry = _downloads.get(token, (None, 0.0))
    if path is None or time.time() > expiry:
        return _s3_error(403, "AccessDenied", "Request has expired")
    if not path.exists():
        return _s3_error(404, "NoSuchKey", "The specified key does not exist.")
    size = path.stat().st_size
    requested = _requested_bytes(headers.get("range"), size)
    if requested is None:
        return _s3_error(416, "InvalidRange", "The requested range is not satisfiable")
    first, end = requested

    async def send_file(send: Any, _: Any) -> None:
        with open(path, "rb") as file:
            file.seek(first)
            left = end - first
            while left:
                chunk = await asyncio.to_thread(file.read, min(left, 1 << 20))
                left -= len(chunk)
                await send({"type": "http.response.body", "body": chunk, "more_body": left > 0})

    answer = {"Content-Type": "application/octet-stream", "Content-Length": str(end - first), "Accept-Ranges": "bytes"}
    if (first, end) != (0, size):
        answer["Content-Range"] = f"bytes {first}-{end - 1}/{size}"
    return 206 if "Content-Range" in answer else 200, answer, responses.StreamingResponse(send_file)


# -- account settings and tokens -----------------------------------------------

#: The settings that differ from their default, by account and Region.
_settings = responses.AccountRegionScopedDict()


def _check_setting(data: Data) -> str:
    if data["name"] != "BLOB_MOUNTING":
        raise _invalid("name", "The local AWS only has the setting BLOB_MOUNTING")
    return data["name"]


def _get_account_setting(data: Data) -> Data:
    name = _check_setting(data)
    return {"name": name, "value": _settings.get(name, "DISABLED")}


def _put_account_setting(data: Data) -> Data:
    name, value = _check_setting(data), data["value"]
    if value not in ("ENABLED", "DISABLED"):
        raise _invalid("value", "Member must satisfy enum value set: [ENABLED, DISABLED]")
    _settings[name] = value
    return {"name": name, "value": value}


@dataclasses.dataclass(frozen=True)
class Caller:
    """Who has fetched a token for the registry protocol."""

    access_key: str
    account: str
    region: str
    expiry: float


_callers: dict[str, Caller] = {}


def _new_token(access_key: str) -> Data:
    account, region = responses.get_account_id(), responses.get_region()
    password, expiry = secrets.token_urlsafe(48), time.time() + TOKEN_SECONDS
    _callers[password] = Caller(access_key, account, region, expiry)
    return {"authorizationData": [{
        "authorizationToken": base64.b64encode(f"AWS:{password}".encode()).decode(), "expiresAt": int(expiry),
        "proxyEndpoint": f"https://{account}.dkr.ecr.{region}.amazonaws.com"}]}


def _caller(authorization: str) -> Caller | None:
    """Returns who has fetched the token in an `Authorization` header, or None if the token is not valid."""
    kind, _, token = authorization.partition(" ")
    try:
        user, _, password = base64.b64decode(token, validate=True).decode().partition(":")
    except ValueError:
        return None
    caller = _callers.get(password) if (kind.lower(), user) == ("basic", "AWS") else None
    return caller if caller and time.time() < caller.expiry else None


# -- the registry protocol -----------------------------------------------------

@dataclasses.dataclass(frozen=True)
class Request:
    """A request of the registry protocol. `reference` is a digest, a tag or the identifier of an upload."""

    caller: Caller
    name: str
    reference: str
    headers: dict[str, str]
    query: dict[str, list[str]]
    body: bytes

    def parameter(self, name: str) -> str:
        return self.query.get(name, [""])[0]

    def check_permission(self, action: str, name: str | None = None) -> None:
        """Refuses the request if the policies of the caller do not allow an action for a repository."""
        if not app.AUTH:
            return
        region, repository = self.caller.region, name or self.name
        resource = f"arn:aws:ecr:{region}:{self.caller.account}:repository/{repository}" if repository else "*"
        denied = iam_evaluator.enforce(self.caller.access_key, f"ecr:{action}", "ecr", region, resource_arn=resource)
        if isinstance(denied, iam_evaluator.AuthError):
            raise EcrError("AccessDeniedException", denied.message)
        if denied:
            raise EcrError("AccessDeniedException", iam_actions.identity_denial_message(
                f"ecr:{action}", denied.principal_arn, resource, denied.decision == "Deny"))


#: The HTTP status and the code that stand for an error of the API in the registry protocol.
_PROTOCOL_ERRORS = {
    "AccessDeniedException": (403, "DENIED"),
    "RepositoryNotFoundException": (404, "NAME_UNKNOWN"),
    "LayersNotFoundException": (404, "BLOB_UPLOAD_UNKNOWN"),
    "LayerInaccessibleException": (404, "BLOB_UNKNOWN"),
    "UploadNotFoundException": (404, "BLOB_UPLOAD_UNKNOWN"),
    "InvalidLayerPartException": (416, "BLOB_UPLOAD_INVALID"),
    "InvalidLayerException": (400, "BLOB_UPLOAD_INVALID"),
    "EmptyUploadException": (400, "BLOB_UPLOAD_INVALID"),
    "ImageNotFoundException": (404, "MANIFEST_UNKNOWN"),
    "ImageTagAlreadyExistsException": (400, "TAG_INVALID"),
    "ImageDigestDoesNotMatchException": (400, "MANIFEST_INVALID"),
    "ReferencedImagesNotFoundException": (404, "MANIFEST_BLOB_UNKNOWN"),
    "InvalidParameterException": (405, "UNSUPPORTED"),
}


def _location(request: Request, rest: str) -> dict[str, str]:
    return {"Location": f"{os.environ['AWS_ENDPOINT_URL']}/v2/{request.name}/{rest}"}


def _head_blob(request: Request) -> Answer:
    layer = _batch_check_layer_availability({"repositoryName": request.name, "layerDigests": [request.reference]})
    size = next((one.get("layerSize") for one in layer["layers"]), None)
    if size is None:
        raise EcrError("LayerInaccessibleException", "Requested layer not found")
    return 200, {"Content-Length": str(size), "Docker-Content-Digest": request.reference}, b""


def _get_blob(request: Request) -> Answer:
    url = _get_download_url({"repositoryName": request.name, "layerDigest": request.reference})["downloadUrl"]
    return 307, {"Location": url, "Docker-Content-Digest": request.reference}, b""


def _can_mount(request: Request, digest: str, source: str) -> bool:
    """Returns whether a layer of another repository can be mounted (ECR User Guide, "Blob mounting in Amazon ECR")."""
    if _settings.get("BLOB_MOUNTING") != "ENABLED" or source not in ecr._repositories or not _has_layer(source, digest):
        return False
    encryptions = [ecr._repositories[name]["encryptionConfiguration"] for name in (source, request.name)]
    try:
        request.check_permission("GetDownloadUrlForLayer", source)
    except EcrError:
        return False
    return encryptions[0] == encryptions[1]


def _start_upload(request: Request) -> Answer:
    name = _repository({"repositoryName": request.name})
    digest, source = request.parameter("mount"), request.parameter("from")
    if digest and _can_mount(request, digest, source):
        if not _has_layer(name, digest):
            _layers_folder(name).mkdir(parents=True, exist_ok=True)
            os.link(layer_file(source, digest), layer_file(name, digest))
        return 201, {**_location(request, f"blobs/{digest}"), "Docker-Content-Digest": digest}, b""
    upload = _initiate_layer_upload({"repositoryName": name})["uploadId"]
    return 202, {**_location(request, f"blobs/uploads/{upload}"), "Range": "0-0", "Docker-Upload-UUID": upload}, b""


def _append_body(request: Request) -> Upload:
    upload = _upload(_repository({"repositoryName": request.name}), request.reference)
    first, last = upload.size, upload.size + len(request.body) - 1
    stated = re.fullmatch(r"(?:bytes )?(\d+)-(\d+)(?:/.*)?", request.headers.get("content-range", ""))
    if stated:
        first, last = int(stated[1]), int(stated[2])
    return _append(request.name, request.reference, first, last, request.body)


def _patch_upload(request: Request) -> Answer:
    # ECR answers 201 instead of 202, and `Range` stays at the end of the first chunk although all chunks are stored
    # (https://github.com/aws/containers-roadmap/issues/2831).
    upload = _append_body(request)
    return 201, {**_location(request, f"blobs/uploads/{request.reference}"), "Range": f"0-{upload.first_part - 1}",
                 "Docker-Upload-UUID": request.reference}, b""


def _put_upload(request: Request) -> Answer:
    if request.body:
        request.check_permission("UploadLayerPart")
        _append_body(request)
    digest = request.parameter("digest")
    try:
        _finish(_repository({"repositoryName": request.name}), request.reference, [digest])
    except EcrError as error:
        if error.code != "LayerAlreadyExistsException":
            raise
    return 201, {**_location(request, f"blobs/{digest}"), "Docker-Content-Digest": digest}, b""


def _reference(request: Request) -> Data:
    return {"imageDigest" if ":" in request.reference else "imageTag": request.reference}


def _put_manifest(request: Request) -> Answer:
    text = request.body.decode()
    media_type = request.headers.get("content-type")
    try:
        _put_image({"repositoryName": request.name, "imageManifest": text, "imageManifestMediaType": media_type,
                    **_reference(request)})
    except EcrError as error:
        if error.code != "ImageAlreadyExistsException":
            raise
    digest = "sha256:" + hashlib.sha256(request.body).hexdigest()
    return 201, {**_location(request, f"manifests/{digest}"), "Docker-Content-Digest": digest}, b""


def _get_manifest(request: Request) -> Answer:
    accepted = [one.split(";")[0].strip() for one in request.headers.get("accept", "*/*").split(",")]
    found = _batch_get_image({"repositoryName": request.name, "imageIds": [_reference(request)],
                              "acceptedMediaTypes": None if "*/*" in accepted else accepted})
    if not found["images"]:
        raise EcrError("ImageNotFoundException", found["failures"][0]["failureReason"])
    image = found["images"][0]
    body = image["imageManifest"].encode()
    return 200, {"Content-Type": image["imageManifestMediaType"], "Content-Length": str(len(body)),
                 "Docker-Content-Digest": image["imageId"]["imageDigest"]}, body


def _head_manifest(request: Request) -> Answer:
    status, headers, _ = _get_manifest(request)
    return status, headers, b""


def _list_tags(request: Request) -> Answer:
    images = ecr._images[_repository({"repositoryName": request.name})]
    tags = sorted(tag for image in images for tag in image["imageTags"])
    return 200, {"Content-Type": "application/json"}, json.dumps({"name": request.name, "tags": tags}).encode()


def _ping(_: Request) -> Answer:
    return 200, {}, b""


#: The action that a request needs a permission for, and the function that answers it.
_ROUTES: dict[tuple[str, str], tuple[str, Callable[[Request], Answer]]] = {
    ("GET", "ping"): ("GetAuthorizationToken", _ping),
    ("HEAD", "blob"): ("BatchCheckLayerAvailability", _head_blob),
    ("GET", "blob"): ("GetDownloadUrlForLayer", _get_blob),
    ("POST", "blob_uploads"): ("InitiateLayerUpload", _start_upload),
    ("PATCH", "blob_upload_session"): ("UploadLayerPart", _patch_upload),
    ("PUT", "blob_upload_session"): ("CompleteLayerUpload", _put_upload),
    ("PUT", "manifest"): ("PutImage", _put_manifest),
    ("GET", "manifest"): ("BatchGetImage", _get_manifest),
    ("HEAD", "manifest"): ("BatchGetImage", _head_manifest),
    ("GET", "tags_list"): ("ListImages", _list_tags),
}


def _protocol_error(status: int, code: str, message: str) -> Answer:
    return status, {"Content-Type": "application/json"}, json.dumps(
        {"errors": [{"code": code, "message": message}]}).encode()


def _answer_protocol(method: str, path: str, headers: dict[str, str], query: dict[str, list[str]],
                     body: bytes) -> Answer:
    """Answers a request of the registry protocol in the account and Region of the token's caller."""
    caller = _caller(headers.get("authorization", ""))
    if caller is None:
        host = f"{responses.get_account_id()}.dkr.ecr.{responses.get_region()}.amazonaws.com"
        return 401, {"WWW-Authenticate": f'Basic realm="https://{host}/",service="ecr.amazonaws.com"'}, (
            b"Not Authorized\n")
    kind, name, reference = ecr._parse_v2_path(path) or ("", "", "")
    action, answer = _ROUTES.get((method, kind), ("", None))
    if answer is None:
        return _protocol_error(405, "UNSUPPORTED", "The operation is unsupported.")
    request = Request(caller, name, reference, headers, query, body)
    with responses.request_scope(caller.account, caller.region), _lock:
        try:
            request.check_permission(action)
            return answer(request)
        except EcrError as error:
            return _protocol_error(*_PROTOCOL_ERRORS[error.code], str(error))


# -- installation --------------------------------------------------------------

_ACTIONS: dict[str, Callable[[Data], Data]] = {
    "BatchCheckLayerAvailability": _batch_check_layer_availability, "BatchDeleteImage": _batch_delete_image,
    "BatchGetImage": _batch_get_image, "CompleteLayerUpload": _complete_layer_upload,
    "DescribeImages": _describe_images, "GetAccountSetting": _get_account_setting,
    "GetDownloadUrlForLayer": _get_download_url, "InitiateLayerUpload": _initiate_layer_upload,
    "ListImages": _list_images, "PutAccountSetting": _put_account_setting, "PutImage": _put_image,
    "UploadLayerPart": _upload_layer_part,
}


def _registry(action: Callable[[Data], Data], data: Data) -> str:
    """Returns the account whose registry answers. Another one only lets those pull whom a repository's policy names."""
    own, wanted = responses.get_account_id(), data.get("registryId")
    if wanted and action in (_ACTIONS["BatchGetImage"], _get_download_url):
        with responses.request_scope(wanted, responses.get_region()):
            if own in str(ecr._repo_policies.get(data.get("repositoryName"), "")):
                return wanted
    return own


def _call(action: Callable[[Data], Data], body: bytes) -> Answer:
    data = json.loads(body or b"{}")
    try:
        with _lock, responses.request_scope(_registry(action, data), responses.get_region()):
            return responses.json_response(action(data))
    except EcrError as error:
        return responses.error_response_json(error.code, str(error), 400, error.members)


def _forget_layers(name: str) -> None:
    folder = _layers_folder(name)
    shutil.rmtree(folder, ignore_errors=True)
    for upload_id in [key for key, upload in _uploads.items() if upload.repository == folder]:
        _uploads.pop(upload_id).file.unlink(missing_ok=True)


def install() -> None:
    handle_api, handle_registry = ecr.handle_request, app._handle_ecr_registry_request
    delete_repository, reset_service = ecr._delete_repository, ecr.reset
    get_state, load_state = ecr.get_state, ecr.load_persisted_state

    async def handle_request(method: str, path: str, headers: dict[str, str], body: bytes,
                             query_params: dict[str, Any]) -> Answer:
        name = headers.get("x-amz-target", "").rsplit(".", 1)[-1]
        if name == "GetAuthorizationToken":
            return responses.json_response(_new_token(router.extract_access_key_id(headers, query_params)))
        if name not in _ACTIONS:
            return await handle_api(method, path, headers, body, query_params)
        return await asyncio.to_thread(_call, _ACTIONS[name], body)

    async def handle_registry_request(method: str, path: str, headers: dict[str, str], body: bytes,
                                      query_params: dict[str, Any]) -> Answer:
        return await asyncio.to_thread(_answer_protocol, method, path, headers, query_params, body)

    async def handle_paths(method: str, path: str, headers: dict[str, str], body: bytes,
                           query_params: dict[str, Any]) -> Answer | None:
        if method == "GET" and path.startswith(_DOWNLOADS):
            return _download(path.removeprefix(_DOWNLOADS), headers)
        return await handle_registry(method, path, headers, body, query_params)

    def delete_with_layers(data: Data) -> Answer:
        answer = delete_repository(data)
        if answer[0] < 400:
            _forget_layers(data["repositoryName"])
        return answer

    def reset() -> None:
        reset_service()
        for store in (_uploads, _downloads, _callers, _settings):
            store.clear()
        shutil.rmtree(FOLDER, ignore_errors=True)

    def state() -> Data:
        return {**get_state(), "account_settings": _settings}

    def load(data: Data) -> None:
        load_state(data)
        if isinstance((data or {}).get("account_settings"), responses.AccountRegionScopedDict):
            _settings.update(data["account_settings"])

    if not persistence.PERSIST_STATE:
        shutil.rmtree(FOLDER, ignore_errors=True)
    ecr.handle_request, ecr.handle_registry_request = handle_request, handle_registry_request
    ecr._delete_repository, ecr.reset = delete_with_layers, reset
    ecr.get_state, ecr.load_persisted_state = state, load
    app._handle_ecr_registry_request = handle_paths
