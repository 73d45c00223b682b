//! A struct of metrics, written as a table.

/// Defines a struct of metrics, and its private function `register(scope, …)`.
///
/// A row has the field, the method of [`Scope`](crate::Scope) that makes the metric, its name and its help text. The
/// help text is also the field's documentation. The fields behind `with` are made by the caller, and are the further
/// arguments of `register`.
#[macro_export]
macro_rules! metric_set {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$doc:meta])* $shown:vis $field:ident: $type:ty = $make:ident($metric:literal, $help:literal $(, $labels:expr)?);)+
        } $(with {
            $($(#[$given_doc:meta])* $given_shown:vis $given:ident: $given_type:ty,)+
        })?
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $(#[doc = $help] $(#[$doc])* $shown $field: $type,)+
            $($($(#[$given_doc])* $given_shown $given: $given_type,)+)?
        }

        impl $name {
            fn register(scope: &$crate::Scope $($(, $given: $given_type)+)?) -> Self {
                Self { $($field: scope.$make($metric, $help $(, $labels)?),)+ $($($given,)+)? }
            }
        }
    };
}
