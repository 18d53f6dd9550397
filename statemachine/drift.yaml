# What a search for changes does, in the order of its steps; README.md says how to read it.
Comment: "Finds out what has changed in AWS since it was deployed. Payloads: docs/reference/contracts.md."
steps:

- on error: Explain error
- List: Finds the stacks, and divides them into batches
  call: drift list
  payload: {execution: $execution.Id, name: $execution.Name, input: $execution.Input}
  Assign: {run: $response.run}
  Output: {batches: "[$response.batches]"}
- Check batches: Each batch has an execution of its own, so that the number of stacks has no limit
  distributed: true
  Items: $input.batches
  MaxConcurrency: 20
  Assign: {error: null}
  on error: {Assign: {error: $states.errorOutput}}
  steps:
  - on error: Batch not checked
  - Check: Reads the resources of the batch, and compares them with their records
    call: drift check
    payload: {run: $input.run, batch: $input.batch, digest: $input.digest}
    until: Checked?
  - Batch checked: The function has written what it has found
    end: {}
  - Batch not checked: The report names its stacks; the other batches go on
    end: {}
- Finish check: Finds out whom the changes concern, and writes the report
  call: drift finish
  payload: {run: $run}
  Output: $response
- Is there an answer?: The check fails if stacks could not be checked, or if its input says so
  choose:
    $exists($input.error): {Assign: {error: {Error: $input.error, Cause: $input.cause}}, Next: fail}
    else: below
- Compared: Everything was compared
  Type: Succeed
  Output: $input.answer
- Explain error
- Check failed: {like: Run failed}
