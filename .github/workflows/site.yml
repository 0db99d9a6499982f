name: site

on:
  push:
    branches: [main]
  workflow_dispatch:

concurrency: site

# This is off until you set the repository variable. First let GitHub Pages deploy from Actions, and
# give it a domain of its own, because the site's links start at the root.
jobs:
  publish:
    if: vars.PUBLISH_SITE == 'true'
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment: github-pages
    permissions:
      contents: read
      pages: write
      id-token: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: sudo apt-get update && sudo apt-get install -y python3-sphinx furo
      - run: SITE_OUTPUT=_site .ci/run site
      - uses: actions/upload-pages-artifact@v3
      - uses: actions/deploy-pages@v4
