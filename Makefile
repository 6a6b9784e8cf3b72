.PHONY: help build test lint race check deep bench

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z]+:/ { printf "make %-6s %s\n", $$1, $$2 }' Makefile

build: ## build ./skiff
	go build ./cmd/skiff

test: ## run the tests, without the slow ones
	go test ./...

lint: ## check the format, and run the linters
	.ci/run lint scripts

race: ## test the core with the race detector
	.ci/run race

check: ## run the gate, which each change must pass
	.ci/run

deep: ## run the checks that take hours
	scripts/deep

bench: ## measure the README's figures
	go run -C bench . -quick
