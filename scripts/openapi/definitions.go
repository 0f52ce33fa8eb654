package main

import "k8s.io/kube-openapi/pkg/common"

// GetOpenAPIDefinitions is a stub. The script generate replaces it with the output of openapi-gen; without that, main fails.
func GetOpenAPIDefinitions(common.ReferenceCallback) map[string]common.OpenAPIDefinition { return nil }
