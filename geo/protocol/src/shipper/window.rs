//! The send window, which limits the bytes of in-flight frames.

use std::collections::VecDeque;

use meridian_model::Offset;

#[derive(Clone, Debug)]
pub(super) struct Window {
    bytes_max: usize,
    bytes: usize,
    /// The end offset and the size in bytes of each frame, in send order.
    frames: VecDeque<(Offset, usize)>,
    watermark: Offset,
}

impl Window {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: 0, frames: VecDeque::new(), watermark: Offset(0) }
    }

    pub(super) fn watermark(&self) -> Offset {
        self.watermark
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many bytes may be sent now. At least 1 when nothing is in flight.
    pub(super) fn room(&self) -> usize {
        let room = self.bytes_max.saturating_sub(self.bytes);
        if planted!(WindowUnbounded) {
            return self.bytes_max;
        }
        if self.frames.is_empty() { room.max(1) } else { room }
    }

    pub(super) fn sent(&mut self, to: Offset, bytes: usize) {
        self.frames.push_back((to, bytes));
        self.bytes += bytes;
    }

    pub(super) fn arrived(&mut self, watermark: Offset) {
        self.watermark = self.watermark.max(watermark);
        while let Some((to, bytes)) = self.frames.front()
            && *to <= watermark
        {
            self.bytes -= bytes;
            self.frames.pop_front();
        }
    }

    pub(super) fn clear(&mut self) {
        self.frames.clear();
        self.bytes = 0;
    }
}
