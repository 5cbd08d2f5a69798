scenario: verified_by_an_old_proof
story: >
  A test write is read back. Then the disk fills up and an operator requests another verification,
  which must not reuse the first result.
run_for: 6s
events:
  - {at: 0s, do: verify}
  - {at: 5s, do: {fill_disk: primary}}
  - {at: 5.1s, do: verify}
expect: [stays, rule 404]
