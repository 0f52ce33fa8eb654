// Package ansible has the test of the Ansible collection in deploy/ansible, on three machines with systemd: `make ansible-test`.
package ansible
