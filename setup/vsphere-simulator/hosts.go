// Datastore reads from the ESXi hosts behind a vCenter server. A host takes a ticket instead of
// vCenter's session. A ticket is valid once and for one URL (SessionManagerGenericServiceTicket in the
// API reference), and a host does not know vCenter's datacenters (ServiceTicket in govmomi's
// object/datastore.go).
//
//	/test/hosts       publishes the hosts' address and thumbprint; with "mismatch" a wrong thumbprint
//	/test/host-reads  returns the number of reads that the hosts have served
//	/test/host-peak   returns the most reads that they have had at once

package main

import (
	"crypto/sha1"
	"encoding/xml"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"github.com/vmware/govmomi/simulator"
)

// hosts serves all hosts on one port.
type hosts struct {
	sync.Mutex
	next    http.Handler
	server  *httptest.Server
	tickets map[string]string // the URL of each unused ticket
	issued  int
	reads   int
	active  int
	peak    int
}

func newHosts(next http.Handler) *hosts {
	h := &hosts{next: next, tickets: map[string]string{}}
	h.server = httptest.NewTLSServer(http.HandlerFunc(h.serveRead))
	return h
}

// ServeHTTP serves vCenter's part.
func (h *hosts) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	method, _, body := soapCall(r)
	switch {
	case r.URL.Path == "/test/hosts":
		h.publish(r.URL.Query().Has("mismatch"))
	case r.URL.Path == "/test/host-reads":
		h.Lock()
		defer h.Unlock()
		fmt.Fprint(w, h.reads)
	case r.URL.Path == "/test/host-peak":
		h.Lock()
		defer h.Unlock()
		fmt.Fprint(w, h.peak)
	case method == "AcquireGenericServiceTicket" && r.Header.Get("Cookie") != "":
		respond(w, method, "<returnval><id>"+h.issueTicket(body)+"</id></returnval>")
	default:
		h.next.ServeHTTP(w, r)
	}
}

func (h *hosts) publish(mismatch bool) {
	digest := sha1.Sum(h.server.Certificate().Raw)
	if mismatch {
		digest[0]++
	}
	address := h.server.Listener.Addr().(*net.TCPAddr)
	for _, host := range simulator.Map.All("HostSystem") {
		config := &host.(*simulator.HostSystem).Summary.Config
		config.Name, config.Port = address.IP.String(), int32(address.Port)
		config.SslThumbprint = strings.ReplaceAll(fmt.Sprintf("% X", digest[:]), " ", ":")
	}
}

func (h *hosts) issueTicket(body []byte) string {
	var spec struct {
		URL string `xml:"Body>AcquireGenericServiceTicket>spec>url"`
	}
	must(xml.Unmarshal(body, &spec))
	h.Lock()
	defer h.Unlock()
	h.issued++
	id := fmt.Sprint("ticket-", h.issued)
	h.tickets[id] = spec.URL
	return id
}

func (h *hosts) redeemTicket(r *http.Request) bool {
	h.Lock()
	defer h.Unlock()
	cookie, err := r.Cookie("vmware_cgi_ticket")
	if err != nil || h.tickets[cookie.Value] != h.server.URL+r.RequestURI {
		return false
	}
	delete(h.tickets, cookie.Value)
	h.reads++
	return true
}

func (h *hosts) serveRead(w http.ResponseWriter, r *http.Request) {
	switch {
	case !isRead(r) || r.URL.Query().Has("dcPath"):
		http.NotFound(w, r)
	case !h.redeemTicket(r):
		http.Error(w, "no ticket", http.StatusUnauthorized)
	default:
		h.delayRead()
		h.next.ServeHTTP(w, r)
	}
}

// delayRead lets reads overlap, and counts them. A real host answers 503 to too many requests
// (src/esxi.rs of Proxmox's pve-esxi-import-tools).
func (h *hosts) delayRead() {
	h.Lock()
	if h.active++; h.active > h.peak {
		h.peak = h.active
	}
	h.Unlock()
	time.Sleep(100 * time.Millisecond)
	h.Lock()
	h.active--
	h.Unlock()
}
