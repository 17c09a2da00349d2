//! The parts of ZooKeeper's wire format that its client and its server share.

mod jute;

pub use jute::{Frame, Malformed, Reader, Writer};

/// One entry of a znode's access control list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// ZooKeeper's permission bits.
    pub permissions: i32,
    /// The authentication scheme, such as `digest`.
    pub scheme: String,
    /// The identity within that scheme.
    pub id: String,
}

impl Acl {
    /// Decodes it.
    ///
    /// # Errors
    /// The bytes are truncated or invalid.
    pub fn read(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self { permissions: reader.int()?, scheme: reader.string()?, id: reader.string()? })
    }

    /// Encodes it.
    pub fn write(&self, writer: &mut Writer) {
        writer.int(self.permissions).string(&self.scheme).string(&self.id);
    }
}

/// A znode's metadata, as clients see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "ZooKeeper's documentation defines the fields")]
pub struct Stat {
    pub czxid: i64,
    pub mzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub data_length: i32,
    pub num_children: i32,
    pub pzxid: i64,
}

impl Stat {
    /// Decodes it.
    ///
    /// # Errors
    /// The bytes are truncated or invalid.
    pub fn read(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            czxid: reader.long()?,
            mzxid: reader.long()?,
            ctime: reader.long()?,
            mtime: reader.long()?,
            version: reader.int()?,
            cversion: reader.int()?,
            aversion: reader.int()?,
            ephemeral_owner: reader.long()?,
            data_length: reader.int()?,
            num_children: reader.int()?,
            pzxid: reader.long()?,
        })
    }

    /// Encodes it.
    pub fn write(&self, writer: &mut Writer) {
        writer.long(self.czxid).long(self.mzxid).long(self.ctime).long(self.mtime);
        writer.int(self.version).int(self.cversion).int(self.aversion).long(self.ephemeral_owner);
        writer.int(self.data_length).int(self.num_children).long(self.pzxid);
    }
}

/// The operation codes in request headers.
#[expect(missing_docs, reason = "ZooKeeper's documentation defines the operations")]
pub mod op {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const CLOSE_SESSION: i32 = -11;
    pub const ERROR: i32 = -1;
}
