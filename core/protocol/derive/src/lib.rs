//! The derive macro for the message declarations of `highwater-protocol`.
//!
//! For a struct with `#[kafka(..)]` attributes, `#[derive(Message)]` generates the decoder, the encoder, the
//! minimum encoded size, the schema and the default values. The documentation of the `Message` trait lists the
//! attributes.

mod attributes;
mod generate;

use proc_macro::TokenStream;
use syn::parse_macro_input;

/// Derives `Default`, `Field` and `Nullable`. Also derives `Message` if the struct has a `versions` attribute,
/// and `Request` if it has a `key` attribute.
#[proc_macro_derive(Message, attributes(kafka))]
pub fn derive_message(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as syn::DeriveInput);
    match attributes::MessageDeclaration::parse(&input) {
        Ok(declaration) => generate::message(&declaration).into(),
        Err(error) => error.into_compile_error().into(),
    }
}
