//! Reads one frame from a guest's screen over RFB (RFC 6143), and encodes it as a small PNG.

use std::io::{Error, Result, Write};

use flate2::write::ZlibEncoder;
use flate2::{Compression, Crc};
use novacron_base::task::spawn_blocking;
use novacron_model::backup::boot_test::SCREENSHOT_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const SIDE_MAX: u16 = 8192;

const VERSION: &[u8] = b"RFB 003.008\n";
const SECURITY_NONE: u8 = 1;
/// Other clients stay connected.
const SHARED: u8 = 1;
const SERVER_PIXEL_FORMAT_BYTES: usize = 16;

// The types of the client's messages.
const SET_ENCODINGS: u8 = 2;
const UPDATE_REQUEST: u8 = 3;

// The types of the server's messages.
const UPDATE: u8 = 0;
const BELL: u8 = 2;

// The encodings of rectangles.
const RAW: i32 = 0;
const DESKTOP_SIZE: i32 = -223;

/// `SetPixelFormat`: one byte per pixel, with 3 bits of red, 3 of green and 2 of blue.
const PIXEL_FORMAT: [u8; 20] = [0, 0, 0, 0, 8, 8, 0, 1, 0, 7, 0, 7, 0, 3, 5, 2, 0, 0, 0, 0];

struct Frame {
    width: u16,
    height: u16,
    pixels: Vec<u8>,
}

/// Takes a screenshot, and halves its resolution until the PNG is within [`SCREENSHOT_BYTES_MAX`].
pub(super) async fn take(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<Vec<u8>> {
    let mut frame = handshake(&mut stream).await?;
    while !frame.read_update(&mut stream).await? {}

    let encode = move || -> Result<Vec<u8>> {
        let mut step = 1;
        loop {
            let png = frame.png(step)?;
            if png.len() <= SCREENSHOT_BYTES_MAX {
                return Ok(png);
            }
            step *= 2;
        }
    };
    spawn_blocking(encode).await?
}

/// Opens an RFB session, and returns a black frame with the size of the screen.
async fn handshake(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<Frame> {
    read_bytes(stream, VERSION.len()).await?;
    stream.write_all(VERSION).await?;

    // The offered types are skipped, because only "none" is supported. The result 0 accepts it.
    let security_types = stream.read_u8().await?;
    read_bytes(stream, security_types.into()).await?;
    stream.write_u8(SECURITY_NONE).await?;
    if stream.read_u32().await? != 0 {
        return Err(Error::other("the screen requires authentication"));
    }

    // `ClientInit` and `ServerInit`. The server's pixel format and name are skipped.
    stream.write_u8(SHARED).await?;
    let width = stream.read_u16().await?;
    let height = stream.read_u16().await?;
    let frame = Frame::new(width, height)?;
    read_bytes(stream, SERVER_PIXEL_FORMAT_BYTES).await?;
    let name_length = u16::try_from(stream.read_u32().await?).map_err(Error::other)?;
    read_bytes(stream, name_length.into()).await?;

    // The type, one byte of padding, and the number of encodings.
    let header = [SET_ENCODINGS, 0, 0, 2];
    let encodings = [header, RAW.to_be_bytes(), DESKTOP_SIZE.to_be_bytes()].concat();
    stream.write_all(&[&PIXEL_FORMAT[..], &encodings[..]].concat()).await?;
    Ok(frame)
}

async fn read_bytes(stream: &mut (impl AsyncRead + Unpin), length: usize) -> Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

impl Frame {
    fn new(width: u16, height: u16) -> Result<Self> {
        if !(1..=SIDE_MAX).contains(&width) || !(1..=SIDE_MAX).contains(&height) {
            return Err(Error::other(format!("the screen has a size of {width}x{height}")));
        }
        Ok(Self { width, height, pixels: vec![0; usize::from(width) * usize::from(height)] })
    }

    /// Requests the whole screen over RFB, and reads one response into the frame. Returns `false`
    /// if that did not fill the frame; the caller then asks again.
    async fn read_update(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<bool> {
        // The type, "not incremental", and the rectangle as x, y, width and height.
        let request = [
            [UPDATE_REQUEST, 0],
            [0; 2],
            [0; 2],
            self.width.to_be_bytes(),
            self.height.to_be_bytes(),
        ];
        stream.write_all(&request.concat()).await?;

        match stream.read_u8().await? {
            UPDATE => {}
            BELL => return Ok(false),
            other => return Err(Error::other(format!("unexpected RFB message {other}"))),
        }
        let _padding = stream.read_u8().await?;
        let rectangles = stream.read_u16().await?;

        let mut received = 0;
        for _ in 0..rectangles {
            let x = stream.read_u16().await?;
            let y = stream.read_u16().await?;
            let width = stream.read_u16().await?;
            let height = stream.read_u16().await?;
            let fits =
                x.saturating_add(width) <= self.width && y.saturating_add(height) <= self.height;

            match stream.read_i32().await? {
                DESKTOP_SIZE => {
                    // The resolution has changed, so the pixels so far are of no use.
                    *self = Self::new(width, height)?;
                    received = 0;
                }
                RAW if fits => {
                    for line in y..y + height {
                        let start = usize::from(line) * usize::from(self.width) + usize::from(x);
                        let row = &mut self.pixels[start..start + usize::from(width)];
                        received += stream.read_exact(row).await?;
                    }
                }
                _ => return Err(Error::other("the screen sent an invalid rectangle")),
            }
        }
        // A pixel is one byte.
        Ok(received >= self.pixels.len())
    }

    /// An indexed PNG of every `step`th pixel and line.
    fn png(&self, step: u16) -> Result<Vec<u8>> {
        let mut data = ZlibEncoder::new(Vec::new(), Compression::default());
        for row in self.pixels.chunks(self.width.into()).step_by(step.into()) {
            // Each row starts with its filter type: none.
            let sampled = row.iter().copied().step_by(step.into());
            data.write_all(&std::iter::once(0).chain(sampled).collect::<Vec<u8>>())?;
        }

        // After the size: 8 bits per pixel, indexed color, the standard compression and filters,
        // and no interlacing.
        let side = |pixels: u16| u32::from(pixels.div_ceil(step)).to_be_bytes();
        let header = [&side(self.width)[..], &side(self.height)[..], &[8, 3, 0, 0, 0][..]].concat();

        // A pixel is its own index. The palette scales its bits of red, green and blue to one byte
        // each.
        let color = |index: u8| [(index >> 5) * 36, ((index >> 2) & 7) * 36, (index & 3) * 85];
        let palette: Vec<u8> = (0..=u8::MAX).flat_map(color).collect();

        let mut png = b"\x89PNG\r\n\x1a\n".to_vec();
        write_chunk(&mut png, b"IHDR", &header)?;
        write_chunk(&mut png, b"PLTE", &palette)?;
        write_chunk(&mut png, b"IDAT", &data.finish()?)?;
        write_chunk(&mut png, b"IEND", &[])?;
        Ok(png)
    }
}

fn write_chunk(png: &mut Vec<u8>, name: &[u8], body: &[u8]) -> Result<()> {
    let mut crc = Crc::new();
    crc.update(name);
    crc.update(body);

    png.extend(u32::try_from(body.len()).map_err(Error::other)?.to_be_bytes());
    png.extend(name);
    png.extend(body);
    png.extend(crc.sum().to_be_bytes());
    Ok(())
}
