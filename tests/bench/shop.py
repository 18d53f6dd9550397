"""The stacks of `tests/typescript/shop.ts` in Python, for the benchmark."""

from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_dynamodb, aws_lambda, aws_s3, aws_sns, aws_sqs

app = cdk.App()
name = Path.cwd().parent.name


def stack(suffix):
    return cdk.Stack(app, name + suffix)


key = aws_dynamodb.Attribute(name="id", type=aws_dynamodb.AttributeType.STRING)
orders = aws_dynamodb.Table(stack("Data"), "Orders", partition_key=key)
files = aws_s3.Bucket(stack("Files"), "Files")
jobs = aws_sqs.Queue(stack("Jobs"), "Jobs")
news = aws_sns.Topic(stack("News"), "News")
handler = aws_lambda.Function(
    stack("Api"),
    "Handler",
    function_name=name,
    runtime=aws_lambda.Runtime.PYTHON_3_13,
    handler="index.handler",
    code=aws_lambda.Code.from_asset("handler"),
    timeout=cdk.Duration.seconds(30),
    environment={"GREETING": "0"},
)
orders.grant_read_write_data(handler)
files.grant_read(handler)
jobs.grant_send_messages(handler)
news.grant_publish(handler)
app.synth()
