package main

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"time"
)

// printKubelet prints what the kubelet's API says about this pod and its host: the labels of each metric, and the fields of the summary.
// It prints the values that do not change.
func printKubelet(address string) {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} // the kubelet signs its own
	get := func(path string) []byte {
		request, _ := http.NewRequest(http.MethodGet, "https://"+net.JoinHostPort(address, "10250")+path, nil)
		request.Header.Set("Authorization", "Bearer "+read(accountDir+"/token"))
		response, err := client.Do(request)
		if err != nil {
			log.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK {
			log.Fatal(response.Status, err)
		}
		return body
	}
	time.Sleep(70 * time.Second) // the kubelet measures volumes once a minute
	pod, _ := os.Hostname()
	for _, path := range []string{"/metrics/cadvisor", "/metrics/resource"} {
		printMetrics(path, string(get(path)), pod)
	}
	var summary struct {
		Node any
		Pods []any
	}
	if err := json.Unmarshal(get("/stats/summary"), &summary); err != nil {
		log.Fatal(err)
	}
	printFields("summary node", summary.Node)
	for _, p := range summary.Pods {
		if strings.Contains(fmt.Sprint(p), pod) {
			printFields("summary pod", p)
		}
	}
}

var (
	sample   = regexp.MustCompile(`(?m)^(\w+)(\{.*\})? (\S+)`)
	label    = regexp.MustCompile(`(\w+)="[^"]`)
	constant = regexp.MustCompile(`^(container_spec_|container_oom_|machine_)|(capacityBytes|inodes)$`)
)

func printMetrics(path, text, pod string) {
	for _, match := range sample.FindAllStringSubmatch(text, -1) {
		name, labels := match[1], match[2]
		ofPod := strings.HasPrefix(name, "container_network_") || strings.HasPrefix(name, "pod_")
		if (ofPod || strings.HasPrefix(name, "container_")) && (!strings.Contains(labels, pod) || (!ofPod && strings.Contains(labels, `container=""`))) {
			continue
		}
		var parts []string
		for _, l := range label.FindAllStringSubmatch(labels, -1) {
			parts = append(parts, l[1])
		}
		if constant.MatchString(name) {
			parts = append(parts, match[3])
		}
		put(path+" "+name, parts)
	}
}

func printFields(path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		if strings.HasSuffix(path, ".volume") && value["name"] != "disk" {
			put(path+" in memory", "present")
			return
		}
		for name, v := range value {
			printFields(path+"."+name, v)
		}
	case []any:
		for _, v := range value {
			printFields(path, v)
		}
	default:
		put(path, "present")
		if constant.MatchString(path) {
			put(path, value)
		}
	}
}
