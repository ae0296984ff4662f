// The govmomi vSphere simulator on a loopback port, for tests and benchmarks.
//
// It prints its URL and its certificate's SHA-256 fingerprint, and exits when stdin closes.
// The user is "admin" and the password "secret". front.go lists the requests that inject faults, and
// guests.go those that act as guests. tracking.go and export.go add what govmomi lacks for imports,
// following the vSphere API reference.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"net/url"
	"os"

	"github.com/vmware/govmomi/simulator"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	esx := flag.Bool("esx", false, "simulate one ESXi host instead of vCenter")
	vms := flag.Int("vms", 2, "number of VMs")
	flag.Parse()
	log.SetOutput(io.Discard)

	model := simulator.VPX()
	model.Host, model.ClusterHost = 0, 2
	if *esx {
		model = simulator.ESX()
	}
	model.Machine = *vms
	model.ServiceContent.About.ApiVersion = "7.0.3.0"
	defer model.Remove()
	must(model.Create())
	simulator.Map.AddHandler(creationReporter{})
	for _, entity := range simulator.Map.All("VirtualMachine") {
		stats := &entity.(*simulator.VirtualMachine).Summary.QuickStats
		stats.OverallCpuUsage, stats.HostMemoryUsage = 1147, 24 // half a core, in MHz, and MiB
	}
	model.Service.Listen = &url.URL{User: url.UserPassword("admin", "secret")}
	inner := model.Service.NewServer() // registers the handlers
	defer inner.Close()
	guests := &estate{url: inner.URL, next: model.Service.ServeMux, guests: map[string]*guest{}, free: 1 << 40}
	go guests.writeForever()
	server := httptest.NewTLSServer(&front{next: newHosts(guests), expired: map[string]bool{}})
	fmt.Printf("%s %x\n", server.URL, sha256.Sum256(server.Certificate().Raw))
	_, _ = io.Copy(io.Discard, os.Stdin)
}
