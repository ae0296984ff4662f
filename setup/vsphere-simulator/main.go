// The govmomi vSphere simulator on a loopback port, for tests and benchmarks.
//
// It prints its URL and its certificate's SHA-256 fingerprint, and exits when stdin closes.
// The user is "admin" and the password "secret". Requests below /test/ inject faults:
//
//	/test/expire   invalidates all sessions
//	/test/down     closes every SOAP request without a response, until /test/up
//	/test/calls    returns and clears the log of SOAP calls: one "METHOD OBJECT" per line
package main

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"

	"github.com/vmware/govmomi/simulator"
)

var call = regexp.MustCompile(`Body>\s*<(\w+)[^>]*>\s*<_this[^>]*>([^<]*)`)

type front struct {
	sync.Mutex
	next    http.Handler
	down    bool
	expired map[string]bool // by session cookie
	calls   []string
}

func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if f.admit(w, r) {
		f.next.ServeHTTP(w, r)
	}
}

func (f *front) admit(w http.ResponseWriter, r *http.Request) bool {
	f.Lock()
	defer f.Unlock()
	switch r.URL.Path {
	case "/test/expire":
		for cookie := range f.expired {
			f.expired[cookie] = true
		}
		return false
	case "/test/down", "/test/up":
		f.down = r.URL.Path == "/test/down"
		return false
	case "/test/calls":
		fmt.Fprint(w, strings.Join(f.calls, "\n"))
		f.calls = nil
		return false
	}
	if f.down {
		panic(http.ErrAbortHandler)
	}
	if cookie := r.Header.Get("Cookie"); f.expired[cookie] {
		r.Header.Del("Cookie")
	} else {
		f.expired[cookie] = false
	}
	if r.Method == http.MethodPost {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if found := call.FindSubmatch(body); found != nil {
			f.calls = append(f.calls, fmt.Sprintf("%s %s", found[1], found[2]))
		}
	}
	return true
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
	defer model.Remove()
	if err := model.Create(); err != nil {
		panic(err)
	}
	for _, entity := range simulator.Map.All("VirtualMachine") {
		stats := &entity.(*simulator.VirtualMachine).Summary.QuickStats
		stats.OverallCpuUsage, stats.HostMemoryUsage = 1147, 24 // half a core, in MHz, and MiB
	}
	model.Service.Listen = &url.URL{User: url.UserPassword("admin", "secret")}
	model.Service.NewServer().Close() // registers the handlers
	server := httptest.NewTLSServer(&front{next: model.Service.ServeMux, expired: map[string]bool{}})
	fmt.Printf("%s %x\n", server.URL, sha256.Sum256(server.Certificate().Raw))
	io.Copy(io.Discard, os.Stdin)
}
