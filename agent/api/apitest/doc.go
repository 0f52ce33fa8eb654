// Package apitest runs the API server with an in-memory Backend and generated certificates, for tests of the API, kubectl and the CLI.
package apitest
