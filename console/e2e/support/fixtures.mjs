// Small files and servers for the browser tests.
import net from 'node:net'

/** The smallest file that is recognised as an ISO 9660 image. */
export const ISO = Buffer.alloc(64 << 10)
ISO.write('\x01CD001\x01', 0x8000, 'latin1')

export const OVF = `<?xml version="1.0"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:rasd="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References><File ovf:id="file" ovf:href="legacy.raw"/></References>
  <DiskSection><Disk ovf:diskId="disk" ovf:fileRef="file" ovf:capacity="1048576"/></DiskSection>
  <VirtualSystem ovf:id="legacy"><VirtualHardwareSection>
    <Item><rasd:InstanceID>1</rasd:InstanceID><rasd:ResourceType>3</rasd:ResourceType><rasd:VirtualQuantity>1</rasd:VirtualQuantity></Item>
    <Item><rasd:AllocationUnits>byte * 2^20</rasd:AllocationUnits><rasd:InstanceID>2</rasd:InstanceID>
      <rasd:ResourceType>4</rasd:ResourceType><rasd:VirtualQuantity>256</rasd:VirtualQuantity></Item>
    <Item><rasd:InstanceID>3</rasd:InstanceID><rasd:ResourceType>6</rasd:ResourceType></Item>
    <Item><rasd:HostResource>ovf:/disk/disk</rasd:HostResource><rasd:InstanceID>4</rasd:InstanceID>
      <rasd:Parent>3</rasd:Parent><rasd:ResourceType>17</rasd:ResourceType></Item>
    <Item><rasd:Connection>VM Network</rasd:Connection><rasd:InstanceID>5</rasd:InstanceID><rasd:ResourceType>10</rasd:ResourceType></Item>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>`

/** A tar archive of buffers by name. */
export function archive(files) {
  const entries = Object.entries(files).flatMap(([name, content]) => {
    const header = Buffer.alloc(512)
    header.write(name)
    header.write(
      `0000644\0${'0000000\0'.repeat(2)}${content.length.toString(8).padStart(11, '0')}\0`,
      100,
    )
    header.write(`00000000000\0${' '.repeat(8)}0`, 136)
    header.write('ustar\x0000', 257)
    const sum = header.reduce((total, byte) => total + byte)
    header.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
    return [header, content, Buffer.alloc(-content.length & 511)]
  })
  return Buffer.concat([...entries, Buffer.alloc(1024)])
}

/** An SMTP server on the loopback that accepts every message. */
export async function mailServer() {
  let received = ''
  const server = net.createServer((socket) => {
    let inData = false
    socket.on('error', () => socket.destroy())
    socket.write('220 test\r\n')
    socket.on('data', (chunk) => {
      received += chunk
      if (inData && !received.endsWith('\r\n.\r\n')) return
      inData = !inData && String(chunk).startsWith('DATA')
      socket.write(inData ? '354 go on\r\n' : '250 ok\r\n')
    })
  })
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  const url = `smtp+plain://127.0.0.1:${server.address().port}`
  return { url, received: () => received, close: () => server.close() }
}
