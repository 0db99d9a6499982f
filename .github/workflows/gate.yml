name: gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/steps.yml
    with:
      suite: gate
