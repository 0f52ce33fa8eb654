package manifest

import (
	"fmt"
	"strings"
	"testing"
)

func TestEncryptedFilesAreNamed(t *testing.T) {
	const (
		secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n"
		value  = `"ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"`
	)
	for text, want := range map[string]string{
		"$ANSIBLE_VAULT;1.1;AES256\n6162\n6364\n":                                          "encrypted with Ansible Vault",
		"\ufeff$ANSIBLE_VAULT;1.2;AES256;prod\r\n6162\r\n":                                 "encrypted with Ansible Vault",
		secret + "stringData:\n  a: !vault |\n    $ANSIBLE_VAULT;1.1;AES256\n    6162\n":   "(!vault)",
		secret + "stringData: {a: " + value + "}\nsops: {mac: " + value + "}\n":            "encrypted with SOPS",
		`{"apiVersion": ` + value + `, "kind": ` + value + `, "sops": {"mac": "ENC[x]"}}`:  "encrypted with SOPS",
		secret + "stringData:\n  vars.yml: |\n    a: !vault |\n      $ANSIBLE_VAULT;1.1\n": "<nil>",
		secret + "stringData:\n  sops: |\n    sops: {mac: " + value + "}\n":                "<nil>",
	} {
		if _, err := Decode("a.yaml", []byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
