# One pull request a month for each ecosystem. A major version of a crate gets its own.
version: 2
updates:
- package-ecosystem: cargo
  directory: /
  schedule: {interval: monthly}
  groups:
    crates: {update-types: [minor, patch]}
- package-ecosystem: github-actions
  directory: /
  schedule: {interval: monthly}
  groups:
    actions: {patterns: ['*']}
