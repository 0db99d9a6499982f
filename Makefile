# CONTRIBUTING.md explains these targets, and the checks beyond them. None needs root.
.PHONY: build test lint fmt generate check

build:
	go build -o bin/ ./cmd/meshnode

test:
	go test ./...

lint:
	.ci/lint

fmt:
	.ci/lint --fix

# The console's dist, the OpenAPI schemas, api.txt, and the references of commands, logs and metrics.
generate:
	cd internal/observability/console && npm ci && npm run build
	go test ./gateway/internal/openapi -update
	go test ./internal/checks/archtest ./cmd/meshnode ./internal/cmd/runcmd -update

check: lint test
