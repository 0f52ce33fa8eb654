// Command bare runs memberlist with its default LAN settings and encryption, and nothing else. It is the floor of make scale.
//
//	bare NAME ADDRESS SEED...
package main

import (
	"io"
	"log"
	"os"
	"time"

	"github.com/hashicorp/memberlist"
)

// events logs the changes of the member list, which package scale counts.
type events struct{}

func (events) NotifyJoin(n *memberlist.Node)  { log.Println("host is reachable", n.Name) }
func (events) NotifyLeave(n *memberlist.Node) { log.Println("host is unreachable", n.Name) }
func (events) NotifyUpdate(*memberlist.Node)  {}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: bare NAME ADDRESS SEED...")
	}
	config := memberlist.DefaultLANConfig()
	config.Name, config.BindAddr = os.Args[1], os.Args[2]
	config.SecretKey, config.Events, config.LogOutput = make([]byte, 32), events{}, io.Discard
	list, err := memberlist.Create(config)
	if err != nil {
		log.Fatal(err)
	}
	for ; ; time.Sleep(time.Second) {
		if list.NumMembers() > 1 {
			continue
		}
		if _, err := list.Join(os.Args[3:]); err != nil {
			log.Println(err)
		}
	}
}
