// Package egress counts the TCP and UDP payload that the processes of a cgroup send, except over a loopback interface.
//
// The kernel has no such counter. Those of an interface include other processes if a pod uses the host's network, and those of a socket
// vanish with the socket. So a BPF program on the cgroup adds up the packets. The kernel detaches it when picketd exits.
package egress

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// Counter counts from its creation until it is closed.
type Counter struct {
	totals *ebpf.Map // one for each processor
	link   io.Closer
}

// Attach begins to count for a directory of cgroup v2 and the cgroups below it, including their existing sockets. It needs Linux 5.7.
func Attach(dir string) (*Counter, error) {
	events, err := os.ReadFile(filepath.Join(dir, "cgroup.events"))
	if err != nil || !strings.Contains(string(events), "populated 1") {
		return nil, errors.New("the pod has no process in a cgroup v2 hierarchy")
	}
	totals, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	if err != nil {
		return nil, fmt.Errorf("cannot create a BPF map: %w", explainRefusal(err))
	}
	attached, err := attachProgram(dir, totals)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot attach a BPF program, which needs Linux 5.7: %w", explainRefusal(err)), totals.Close())
	}
	return &Counter{totals: totals, link: attached}, nil
}

// explainRefusal replaces the library's advice for programmers with the fix.
func explainRefusal(err error) error {
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("%w: picketd needs CAP_SYS_ADMIN and, before Linux 5.11, LimitMEMLOCK=infinity in picketd.service", unix.EPERM)
	}
	return err
}

// name is what bpftool shows.
const name = "picket_sent"

func attachProgram(dir string, totals *ebpf.Map) (io.Closer, error) {
	cgroup, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	defer cgroup.Close()
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: name, Type: ebpf.CGroupSKB, AttachType: ebpf.AttachCGroupInetEgress, Instructions: instructions(totals), License: "Apache-2.0",
	})
	if err != nil {
		return nil, err
	}
	defer func() { _ = program.Close() }() // the link keeps it
	return link.AttachRawLink(link.RawLinkOptions{Target: int(cgroup.Fd()), Program: program, Attach: ebpf.AttachCGroupInetEgress})
}

// instructions returns a program that passes every packet, and adds the length of a TCP or UDP packet without its headers to totals.
func instructions(totals *ebpf.Map) (program asm.Instructions) {
	const (
		packet, headers, payload = asm.R6, asm.R7, asm.R8 // calls preserve these registers
		buffer, bufferSize       = -16, 16                // on the stack
		ipv4Protocol             = buffer + 9
		ipv6Protocol, ipv6Size   = buffer + 6, 40
		tcpDataOffset            = buffer + 12
		udpSize                  = 8
		interfaceIndex, loopback = 40, 1 // the field ifindex of __sk_buff, and its value for lo in every network namespace
	)
	add := func(more ...asm.Instruction) { program = append(program, more...) }
	loadNextHeader := func() {
		add(asm.Mov.Reg(asm.R1, packet), asm.Mov.Reg(asm.R2, headers), asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, buffer))
		add(asm.Mov.Imm(asm.R4, bufferSize), asm.FnSkbLoadBytes.Call(), asm.JNE.Imm(asm.R0, 0, "pass"))
	}
	add(asm.Mov.Reg(packet, asm.R1), asm.Mov.Imm(headers, 0))
	add(asm.LoadMem(asm.R1, packet, interfaceIndex, asm.Word), asm.JEq.Imm(asm.R1, loopback, "pass"))

	loadNextHeader() // its first byte has the version of IP, and for version 4 the header's length in words
	add(asm.LoadMem(asm.R1, asm.RFP, ipv6Protocol, asm.Byte), asm.Mov.Imm(headers, ipv6Size))
	add(asm.LoadMem(asm.R2, asm.RFP, buffer, asm.Byte), asm.JGE.Imm(asm.R2, 6<<4, "protocol"))
	add(asm.LoadMem(asm.R1, asm.RFP, ipv4Protocol, asm.Byte), asm.Mov.Reg(headers, asm.R2), asm.And.Imm(headers, 0xf), asm.Mul.Imm(headers, 4))
	add(asm.JNE.Imm(asm.R1, unix.IPPROTO_UDP, "tcp").WithSymbol("protocol"), asm.Add.Imm(headers, udpSize), asm.Ja.Label("payload"))

	add(asm.JNE.Imm(asm.R1, unix.IPPROTO_TCP, "pass").WithSymbol("tcp"))
	loadNextHeader()
	add(asm.LoadMem(asm.R1, asm.RFP, tcpDataOffset, asm.Byte), asm.RSh.Imm(asm.R1, 4), asm.Mul.Imm(asm.R1, 4), asm.Add.Reg(headers, asm.R1))

	add(asm.LoadMem(payload, packet, 0, asm.Word).WithSymbol("payload"), asm.JLE.Reg(payload, headers, "pass"), asm.Sub.Reg(payload, headers))

	add(asm.StoreImm(asm.RFP, buffer, 0, asm.Word), asm.LoadMapPtr(asm.R1, totals.FD()), asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, buffer))
	add(asm.FnMapLookupElem.Call(), asm.JEq.Imm(asm.R0, 0, "pass"), asm.StoreXAdd(asm.R0, payload, asm.DWord))
	add(asm.Mov.Imm(asm.R0, 1).WithSymbol("pass"), asm.Return())
	return program
}

// Bytes returns the total so far. Its cost does not depend on the number of sockets.
func (c *Counter) Bytes() (total uint64, err error) {
	var parts []uint64
	if err := c.totals.Lookup(uint32(0), &parts); err != nil {
		return 0, fmt.Errorf("cannot read a BPF map: %w", err)
	}
	for _, part := range parts {
		total += part
	}
	return total, nil
}

// Close detaches the program.
func (c *Counter) Close() error { return errors.Join(c.link.Close(), c.totals.Close()) }
