// Package clustercidr defines the kind ClusterCIDR, the address range from which each host gets its pod range. The kind has the API group
// and the fields that Kubernetes' node-ipam-controller uses, except for nodeSelector. k8s.io/api has no type for it.
//
// +k8s:openapi-gen=true
// +k8s:openapi-model-package=io.x-k8s.networking.v1
package clustercidr
