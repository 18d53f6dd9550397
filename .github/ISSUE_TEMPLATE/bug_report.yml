name: Bug report
description: cdkd fails, or does something other than the manual says.
body:
  - type: markdown
    attributes:
      value: Remove secrets and account ids from what you paste. For a vulnerability, follow `SECURITY.md` instead.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the command and its whole output.
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: How can it be reproduced?
      description: Give the smallest app or template that shows it, and your version of `aws-cdk-lib`.
  - type: textarea
    id: doctor
    attributes:
      label: Output of cdkdctl doctor
      description: It shows the versions of client and installation. If it fails, add the output of `cdkdctl --version`.
      render: text
    validations:
      required: true
  - type: textarea
    id: verify
    attributes:
      label: Report of cdkdctl verify
      description: >-
        `cdkdctl verify` deploys and destroys sample apps in your account. It states time and cost, and asks first.
        Paste or attach its report `cdkd-verify.md`, which has no account ids, or say why you could not run it.
    validations:
      required: true
