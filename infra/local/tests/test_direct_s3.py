"""Requests that go directly to S3 get the responses that they would get the usual way."""

from __future__ import annotations

import json
import unittest

import botocore.config
import botocore.session
import support
from botocore.exceptions import ClientError

BUCKET = "arn:aws:s3:::direct"
OBJECTS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"]


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def allow(actions, resource, **more):
    return {"Effect": "Allow", "Action": actions, "Resource": resource, **more}


def deny(actions, resource, **more):
    return {**allow(actions, resource, **more), "Effect": "Deny"}


class DirectS3(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.server = support.Server()
        cls.addClassCleanup(cls.server.remove)
        cls.session = botocore.session.get_session()
        cls.root, cls.iam = cls.server.client("s3"), cls.server.client("iam")
        cls.root.create_bucket(Bucket="direct")
        cls.root.put_bucket_policy(Bucket="direct", Policy=policy(
            deny("s3:PutObject", f"{BUCKET}/own/closed", Principal="*")))

    def credentials(self, *statements, boundary=None, **session):
        name = self.id().rsplit(".", 1)[-1][:60]
        trust = policy({"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"})
        role = self.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"]
        self.iam.put_role_policy(RoleName=name, PolicyName="own", PolicyDocument=policy(*statements))
        if boundary:
            made = self.iam.create_policy(PolicyName=name, PolicyDocument=boundary)["Policy"]["Arn"]
            self.iam.put_role_permissions_boundary(RoleName=name, PermissionsBoundary=made)
        got = self.server.client("sts").assume_role(RoleArn=role, RoleSessionName="test", **session)["Credentials"]
        return {"aws_access_key_id": got["AccessKeyId"], "aws_secret_access_key": got["SecretAccessKey"],
                "aws_session_token": got["SessionToken"]}

    def check(self, credentials, table):
        """Only requests to the address 127.0.0.1 can go directly."""
        config = botocore.config.Config(retries={"total_max_attempts": 1}, s3={"addressing_style": "path"})
        clients = [self.session.create_client("s3", support.REGION, endpoint_url=f"http://{host}:{self.server.port}",
                                              config=config, **credentials) for host in ("127.0.0.1", "localhost")]
        for operation, options, expected in table:
            seen = []
            for client in clients:
                self.root.put_object(Bucket="direct", Key="own/a", Body=b"content")
                try:
                    response = getattr(client, operation)(Bucket="direct", **options)
                except ClientError as error:
                    response = error.response
                metadata = response["ResponseMetadata"]
                seen.append((metadata["HTTPStatusCode"], response.get("Error", {}).get("Code"),
                             sorted(metadata["HTTPHeaders"]), response["Body"].read() if "Body" in response else None))
            self.assertEqual(seen[0], seen[1], (operation, options))
            self.assertEqual(seen[0][0], expected, (operation, options))

    def test_policies_of_role_and_bucket_apply(self):
        credentials = self.credentials(
            allow(OBJECTS, f"{BUCKET}/own/*"), deny("s3:GetObject", f"{BUCKET}/own/hidden"),
            allow("s3:ListBucket", BUCKET, Condition={"StringLike": {"s3:prefix": "own/*"}}))
        self.check(credentials, [
            ("get_object", {"Key": "own/a"}, 200),
            ("get_object", {"Key": "own/a", "VersionId": "null"}, 403),
            ("get_object", {"Key": "own/hidden"}, 403),
            ("put_object", {"Key": "own/a", "Body": b"new"}, 200),
            ("put_object", {"Key": "own/a", "Body": b"new", "IfNoneMatch": "*"}, 412),
            ("put_object", {"Key": "own/closed", "Body": b"new"}, 403),
            ("put_object", {"Key": "other", "Body": b"new"}, 403),
            ("list_objects_v2", {"Prefix": "own/"}, 200),
            ("list_objects_v2", {"Prefix": "other"}, 403),
            ("list_object_versions", {"Prefix": "own/"}, 403),
            ("delete_object", {"Key": "own/a"}, 204),
            ("delete_objects", {"Delete": {"Objects": [{"Key": "own/a"}]}}, 200),
            ("delete_objects", {"Delete": {"Objects": [{"Key": "own/a"}, {"Key": "other"}]}}, 403),
        ])

    def test_wrong_credentials_are_refused(self):
        credentials = self.credentials(allow("s3:*", "*"))
        self.check({**credentials, "aws_secret_access_key": "wrong"}, [("get_object", {"Key": "own/a"}, 403)])
        self.check({**credentials, "aws_session_token": None}, [("get_object", {"Key": "own/a"}, 403)])

    def test_a_permissions_boundary_applies(self):
        credentials = self.credentials(allow("s3:*", "*"), boundary=policy(allow("s3:GetObject", "*")))
        self.check(credentials, [("get_object", {"Key": "own/a"}, 200), ("delete_object", {"Key": "own/a"}, 403)])

    def test_a_session_policy_applies(self):
        credentials = self.credentials(allow("s3:*", "*"), Policy=policy(allow("s3:GetObject", "*")))
        self.check(credentials, [("get_object", {"Key": "own/a"}, 200), ("delete_object", {"Key": "own/a"}, 403)])

    def test_other_condition_keys_apply(self):
        in_session = {"Null": {"aws:TokenIssueTime": "false"}}
        credentials = self.credentials(allow("s3:*", "*"), deny("s3:GetObject", "*", Condition=in_session))
        self.check(credentials, [("get_object", {"Key": "own/a"}, 403)])
