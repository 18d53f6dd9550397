"""The list of denials has the permissions that a role of cdkd lacks."""

from __future__ import annotations

import json
import unittest

import support
from botocore.exceptions import ClientError

server: support.Server


def setUpModule() -> None:
    global server
    server = support.module_server()


class Denials(unittest.TestCase):
    def test_denial_is_listed_until_the_role_is_deleted(self) -> None:
        iam = server.client("iam")
        trust = {"Effect": "Allow", "Principal": {"AWS": support.ACCOUNT}, "Action": "sts:AssumeRole"}
        document = json.dumps({"Version": "2012-10-17", "Statement": [trust]})
        arn = iam.create_role(RoleName="cdkd-Role", Path="/team/", AssumeRolePolicyDocument=document)["Role"]["Arn"]
        key = server.client("sts").assume_role(RoleArn=arn, RoleSessionName="session")["Credentials"]
        s3 = server.client("s3", account=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"],
                           aws_session_token=key["SessionToken"])

        self.assertRaises(ClientError, s3.list_buckets)
        iam.delete_role(RoleName="cdkd-Role")
        self.assertRaises(ClientError, s3.list_buckets)

        listed = [(denial["role"], denial["action"]) for denial in server.admin("denials", method="DELETE")]
        self.assertEqual(listed, [("cdkd-Role", "s3:ListAllMyBuckets")])


if __name__ == "__main__":
    unittest.main()
