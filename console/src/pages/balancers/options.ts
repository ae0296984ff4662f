// The options of a load balancer's select fields.

export const PROTOCOLS = [
  { value: 'http', label: 'HTTP' },
  { value: 'https', label: 'HTTPS' },
  { value: 'tcp', label: 'TCP' },
  { value: 'tls', label: 'TCP over TLS' },
  { value: 'tls_passthrough', label: 'TLS passthrough' },
  { value: 'udp', label: 'UDP' },
]
export const ALGORITHMS = [
  { value: 'round_robin', label: 'Round robin' },
  { value: 'least_connections', label: 'Least connections' },
  { value: 'random', label: 'Random' },
  { value: 'source_hash', label: 'Source hash' },
  { value: 'url_hash', label: 'URL hash' },
  { value: 'consistent_hash', label: 'Consistent hash' },
]
export const BACKEND_PROTOCOLS = [
  { value: 'http', label: 'HTTP/1.1' },
  { value: 'http2', label: 'HTTP/2' },
  { value: 'tcp', label: 'TCP' },
  { value: 'udp', label: 'UDP' },
]
