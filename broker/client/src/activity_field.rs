//! Carries a further message in a tagged field of an otherwise empty DescribeActivity, because the generated
//! messages are released and cannot gain fields. A broker ignores a field that it does not know.

use protocol::messages::Message;
use protocol::primitives::{DecodeError, EncodeError, Reader, Writer};

#[derive(Clone, Copy)]
pub(crate) enum Tag {
    ShareGroups = 0,
    Memory = 1,
    Health = 2,
    Events = 4,
}

/// Skips the untagged fields of an `M`. Returns true if the reader is then at the value of the tagged one.
pub(crate) fn seek_field<M: Message>(r: &mut Reader<'_>, tag: Tag) -> Result<bool, DecodeError> {
    let untagged = M::decode(&mut r.clone(), 0)?.to_bytes(0).map_err(|_| DecodeError::Version)?;
    // The last byte is the count of tagged fields.
    r.skip(untagged.len() - 1)?;
    Ok(r.tag_count()? > 0 && r.tag()?.0 == tag as u32)
}

/// Writes an empty `M` with the tagged field.
pub(crate) fn write_field<M: Message>(
    w: &mut Writer,
    tag: Tag,
    write_value: impl FnOnce(&mut Writer) -> Result<(), EncodeError>,
) -> Result<(), EncodeError> {
    let untagged = M::default().to_bytes(0)?;
    w.raw(&untagged[..untagged.len() - 1]);
    w.unsigned_varint(1);
    let start = w.begin_tag(tag as u32);
    write_value(w)?;
    w.end_tag(start)
}
