package manifest

import (
	"bytes"
	"slices"

	yamlv3 "go.yaml.in/yaml/v3"
)

// findEncryption returns why a document cannot be applied although it may be valid YAML; "" if it is not encrypted. A string that contains
// an encrypted file is only data.
func findEncryption(text []byte) string {
	if bytes.HasPrefix(bytes.TrimSpace(text), []byte("$ANSIBLE_VAULT;")) {
		return "the file is encrypted with Ansible Vault: deploy it with the Ansible role, or run: ansible-vault view FILE | picket apply -f -"
	}
	var root yamlv3.Node
	if (!bytes.Contains(text, []byte("!vault")) && !bytes.Contains(text, []byte("ENC["))) || yamlv3.Unmarshal(text, &root) != nil {
		return ""
	}
	if hasVaultTag(&root) {
		return "a value is encrypted with Ansible Vault (!vault): encrypt the whole file instead, or use a .j2 template with a vaulted variable"
	}
	for _, top := range root.Content {
		for i := 0; top.Kind == yamlv3.MappingNode && i < len(top.Content); i += 2 {
			if top.Content[i].Value == "sops" {
				return "the file is encrypted with SOPS: decrypt it first, for example with: sops decrypt FILE | picket apply -f -"
			}
		}
	}
	return ""
}

func hasVaultTag(n *yamlv3.Node) bool {
	return n.Tag == "!vault" || slices.ContainsFunc(n.Content, hasVaultTag)
}
