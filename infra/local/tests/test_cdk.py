"""What the CDK command line tool and its apps expect of every account."""

import unittest

import support

server: support.Server


def setUpModule():
    global server
    server = support.module_server()


class Cdk(unittest.TestCase):
    def test_kms_needs_no_key(self):
        s3 = server.client("s3")
        s3.create_bucket(Bucket="assets")
        answer = s3.put_object(Bucket="assets", Key="a", Body=b"a", ServerSideEncryption="aws:kms")
        self.assertEqual(answer["ServerSideEncryption"], "aws:kms")

    def test_public_parameters_name_machine_images(self):
        ssm = server.client("ssm")
        for name in ("ami-amazon-linux-latest/al2023-ami-kernel-6.1-arm64",
                     "ecs/optimized-ami/amazon-linux-2023/recommended/image_id"):
            self.assertRegex(ssm.get_parameter(Name=f"/aws/service/{name}")["Parameter"]["Value"], "^ami-[0-9a-f]{17}$")
        self.assertRaises(ssm.exceptions.ParameterNotFound, ssm.get_parameter, Name="/aws/service/other")
