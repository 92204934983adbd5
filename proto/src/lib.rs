//! Meridian's gRPC API: code generated from the `.proto` files, the error model, and conversions to model types.
//!
//! `cargo xtask codegen` writes `src/generated`, and CI checks that it is up to date.
#![forbid(unsafe_code)]

pub mod cluster_id;
pub mod codec;
pub mod failure;
pub mod requests;
pub mod subscription;

/// Mirrors the protobuf package hierarchy, which the generated code needs for references between packages.
#[allow(missing_docs, clippy::all, clippy::too_many_lines, unreachable_pub)]
mod meridian {
    pub mod v1 {
        include!("generated/meridian.v1.rs");
    }
    pub mod admin {
        pub mod v1 {
            include!("generated/meridian.admin.v1.rs");
        }
    }
    pub mod geo {
        pub mod v1 {
            include!("generated/meridian.geo.v1.rs");
        }
    }
    pub mod internal {
        pub mod v1 {
            include!("generated/meridian.internal.v1.rs");
        }
    }
}

/// The admin API.
pub use meridian::admin::v1 as admin;
/// The protocol between regions. Not for clients.
pub use meridian::geo::v1 as geo;
/// The protocol between the nodes of a cluster. Not for clients.
pub use meridian::internal::v1 as internal;
/// The client API: publishing, reading, subscribing and topic lookup.
pub use meridian::v1;

/// The encoded file descriptors of the client and admin APIs, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");
