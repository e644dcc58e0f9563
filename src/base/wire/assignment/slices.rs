//! Splits a large assignment diff into messages, and joins them again.
//!
//! gRPC streams keep a buffer of the size of their largest message, on both ends. An agent applies a diff only when it has
//! all its slices.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use prost::Message as _;

use crate::node::AssignmentSlice;
use crate::parts::invalid_field;
use crate::{DecodeError, types};

/// The maximum size of a slice: tonic sends its buffer when it holds this much.
pub const SLICE_BYTES: usize = 32 << 10;
const MAX_DIFF_BYTES: usize = 128 << 20;

/// The part of an encoded diff that is not sent yet. It refers to buffers that all sessions share.
#[derive(Debug, Default)]
pub struct DiffSlicer(VecDeque<Bytes>);

impl DiffSlicer {
    /// Slices a diff that consists of a node's own changes and of encoded shards.
    pub fn new(own: &types::AssignmentDiff, shards: Vec<Bytes>) -> Self {
        let mut parts = VecDeque::from(shards);
        parts.push_front(own.encode_to_vec().into());
        Self(parts)
    }

    /// Whether all slices were taken.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn take(&mut self) -> AssignmentSlice {
        let mut data = Vec::with_capacity(SLICE_BYTES);
        while let Some(part) = self.0.front_mut().filter(|_| data.len() < SLICE_BYTES) {
            let length = part.len().min(SLICE_BYTES - data.len());
            data.extend_from_slice(&part[..length]);
            part.advance(length);
            self.0.pop_front_if(|part| part.is_empty());
        }
        AssignmentSlice { data: data.into(), last: self.is_empty() }
    }
}

/// The slices of a diff that have arrived.
#[derive(Debug, Default)]
pub struct DiffAssembler(Vec<u8>);

impl DiffAssembler {
    /// Adds a slice, and returns the diff if that was its last one.
    pub fn push(
        &mut self,
        slice: &AssignmentSlice,
    ) -> Result<Option<types::AssignmentDiff>, DecodeError> {
        if self.0.len() + slice.data.len() > MAX_DIFF_BYTES {
            let limit = MAX_DIFF_BYTES >> 20;
            return Err(invalid_field("data", format!("the assignments exceed {limit} MiB")));
        }
        self.0.extend_from_slice(&slice.data);
        if !slice.last {
            return Ok(None);
        }
        let diff = types::AssignmentDiff::decode(Bytes::from(std::mem::take(&mut self.0)));
        diff.map(Some).map_err(|error| invalid_field("data", error.to_string()))
    }
}
