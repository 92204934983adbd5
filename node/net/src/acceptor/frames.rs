//! Incrementally parses the HTTP/2 client preface and frame headers (RFC 9113, sections 3.4 and 4.1).
//!
//! Payloads are skipped.

const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_BYTES: usize = 9;

const DATA: u8 = 0x0;
const HEADERS: u8 = 0x1;
const RST_STREAM: u8 = 0x3;
const WINDOW_UPDATE: u8 = 0x8;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;

/// The connection does not start with the HTTP/2 preface.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NoPreface;

/// The parser's position in one connection's frames.
#[derive(Default)]
pub(super) struct Frames {
    preface: usize,
    head: [u8; HEADER_BYTES],
    have: usize,
    skip: usize,
}

impl Frames {
    /// Whether the preface is complete.
    pub(super) fn has_preface(&self) -> bool {
        self.preface == PREFACE.len()
    }

    /// Consumes the next bytes and returns the number of control frames among them: all frames except those that open,
    /// feed or end a stream, which the HTTP/2 server limits itself.
    pub(super) fn read(&mut self, mut bytes: &[u8]) -> Result<u32, NoPreface> {
        let mut control = 0;
        while !bytes.is_empty() {
            if !self.has_preface() {
                let count = bytes.len().min(PREFACE.len() - self.preface);
                if bytes[..count] != PREFACE[self.preface..self.preface + count] {
                    return Err(NoPreface);
                }
                self.preface += count;
                bytes = &bytes[count..];
            } else if self.skip > 0 {
                let count = bytes.len().min(self.skip);
                self.skip -= count;
                bytes = &bytes[count..];
            } else {
                let count = bytes.len().min(HEADER_BYTES - self.have);
                self.head[self.have..self.have + count].copy_from_slice(&bytes[..count]);
                self.have += count;
                bytes = &bytes[count..];
                if self.have == HEADER_BYTES {
                    self.have = 0;
                    let [a, b, c, kind, flags, ..] = self.head;
                    self.skip = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
                    control += u32::from(is_control_frame(kind, flags, self.skip));
                }
            }
        }
        Ok(control)
    }
}

fn is_control_frame(kind: u8, flags: u8, length: usize) -> bool {
    match kind {
        DATA => length == 0 && flags & END_STREAM == 0,
        HEADERS | RST_STREAM | WINDOW_UPDATE | CONTINUATION => false,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, length: usize) -> Vec<u8> {
        let mut frame = vec![0, (length >> 8) as u8, length as u8, kind, flags, 0, 0, 0, 1];
        frame.extend(std::iter::repeat_n(0xff, length));
        frame
    }

    #[test]
    fn control_frames_are_counted_across_read_boundaries() {
        let mut sent = PREFACE.to_vec();
        for (kind, flags, length) in [
            (4, 0, 12),
            (6, 0, 8),
            (0, 0, 700),
            (0, 0, 0),
            (0, 1, 0),
            (1, 4, 30),
            (8, 0, 4),
            (2, 0, 5),
            (0xee, 0, 3),
        ] {
            sent.extend(frame(kind, flags, length));
        }
        for piece in [1, 2, 7, 9, 10, 24, 25, 100, 10_000] {
            let mut frames = Frames::default();
            let control: u32 = sent.chunks(piece).map(|bytes| frames.read(bytes).expect("HTTP/2")).sum();
            assert_eq!(control, 5, "SETTINGS, PING, an empty DATA, PRIORITY and the unknown one; by {piece}");
            assert!(frames.has_preface());
        }
    }

    #[test]
    fn invalid_preface_is_rejected() {
        assert_eq!(Frames::default().read(b"GET / HTTP/1.1\r\n"), Err(NoPreface));
        assert_eq!(Frames::default().read(&[0x16, 0x03, 0x01]), Err(NoPreface));
        let mut slow = Frames::default();
        assert_eq!(slow.read(b"PRI * HTTP"), Ok(0));
        assert!(!slow.has_preface());
        assert_eq!(slow.read(b"/1.0"), Err(NoPreface));
    }
}
