//! Produce requests, encoded once and never modified.

use bytes::{BufMut, Bytes};

use super::fields::{Fields, Truncated, close_frame, put_header, put_length, put_string};
use super::messages::Api;

/// A complete request as a list of buffers. The batch buffers are shared by all requests.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) chunks: Vec<Bytes>,
    pub(crate) length: usize,
    /// The correlation id, echoed in the response.
    pub(crate) correlation: i32,
}

/// Encodes one request per `per_request` partitions, writing `batch` to each partition.
pub(crate) fn frames(
    version: i16,
    topic: &str,
    partitions: &[i32],
    per_request: usize,
    acks: i16,
    batch: &Bytes,
) -> Vec<Frame> {
    let groups = partitions.chunks(per_request.max(1));
    (0..).zip(groups).map(|(i, group)| frame(version, topic, group, acks, batch, i)).collect()
}

fn frame(
    version: i16,
    topic: &str,
    partitions: &[i32],
    acks: i16,
    batch: &Bytes,
    correlation: i32,
) -> Frame {
    let mut head = Vec::new();
    put_header(&mut head, Api::PRODUCE.key, version, correlation);
    head.put_i16(-1);
    head.put_i16(acks);
    head.put_i32(30_000);
    put_length(&mut head, 1);
    put_string(&mut head, topic);
    put_length(&mut head, partitions.len());
    let between = partitions.len().saturating_sub(1) * 8;
    let follows = partitions.len() * batch.len() + between;
    let mut chunks = Vec::with_capacity(partitions.len() * 2);
    for (position, partition) in partitions.iter().enumerate() {
        let mut chunk = if position == 0 { std::mem::take(&mut head) } else { Vec::new() };
        chunk.put_i32(*partition);
        put_length(&mut chunk, batch.len());
        if position == 0 {
            close_frame(&mut chunk, follows);
        }
        chunks.push(Bytes::from(chunk));
        chunks.push(batch.clone());
    }
    let length = chunks.iter().map(Bytes::len).sum();
    Frame { chunks, length, correlation }
}

/// Parses a Produce response (without its length prefix) into its correlation id and first error
/// code, or 0.
pub(crate) fn parse_produce_response(
    version: i16,
    response: &[u8],
) -> Result<(i32, i16), Truncated> {
    let mut fields = Fields::classic(response);
    let correlation = fields.i32()?;
    let mut first = 0;
    for _ in 0..fields.count()? {
        fields.text()?;
        for _ in 0..fields.count()? {
            fields.i32()?;
            let code = fields.i16()?;
            if first == 0 {
                first = code;
            }
            // base offset, log append time and, from version 5, log start offset
            fields.take(if version >= 5 { 24 } else { 16 })?;
            if version >= 8 {
                for _ in 0..fields.count()? {
                    fields.i32()?;
                    fields.text()?;
                }
                fields.text()?;
            }
        }
    }
    Ok((correlation, first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_in_front_covers_every_piece() {
        let batch = Bytes::from(vec![7; 50]);
        let all = frames(7, "topic", &[0, 1, 2, 3, 4], 2, 1, &batch);
        assert_eq!(all.iter().map(|f| f.chunks.len() / 2).collect::<Vec<_>>(), [2, 2, 1]);
        for frame in all {
            let whole: Vec<u8> = frame.chunks.concat();
            assert_eq!(whole.len(), frame.length);
            let said = Fields::classic(&whole).i32().unwrap();
            assert_eq!(usize::try_from(said), Ok(whole.len() - 4));
        }
    }

    #[test]
    fn the_first_error_of_a_reply_counts() {
        for version in [3, 5, 7, 8] {
            let mut response = Vec::new();
            response.put_i32(9);
            put_length(&mut response, 1);
            put_string(&mut response, "t");
            put_length(&mut response, 3);
            for code in [0, 6, 3] {
                response.put_i32(0);
                response.put_i16(code);
                response.put_slice(&vec![0; if version >= 5 { 24 } else { 16 }]);
                if version >= 8 {
                    put_length(&mut response, 0);
                    response.put_i16(-1);
                }
            }
            response.put_i32(0);
            assert_eq!(parse_produce_response(version, &response), Ok((9, 6)));
            assert_eq!(
                parse_produce_response(version, &response[..response.len() - 8]),
                Err(Truncated)
            );
        }
    }
}
