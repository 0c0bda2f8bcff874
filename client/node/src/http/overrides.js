'use strict';
// Temporarily replaces members of an object. pin() and intercept() each return a function that
// undoes the replacement.

/**
 * @param {object} object
 * @param {string} name
 * @param {PropertyDescriptor | undefined} own nothing if the object had inherited this member
 */
function putBack(object, name, own) {
  if (own) Object.defineProperty(object, name, own);
  else Reflect.deleteProperty(object, name);
}

/**
 * Fixes members of an object at the given values. A value that is assigned meanwhile takes effect
 * when the members are restored.
 * @param {object} object
 * @param {Record<string, unknown>} values
 * @param {() => void} [onRead]
 */
function pin(object, values, onRead) {
  const undoings = Object.entries(values).map(([name, value]) => {
    const own = Object.getOwnPropertyDescriptor(object, name);
    /** @type {{ value: unknown } | undefined} */
    let assigned;
    Object.defineProperty(object, name, {
      get() {
        onRead?.();
        return value;
      },
      set(next) {
        assigned = { value: next };
      },
      configurable: true,
    });
    return () => {
      putBack(object, name, own);
      if (assigned) Reflect.set(object, name, assigned.value);
    };
  });
  return () => undoings.splice(0).forEach((undo) => undo());
}

/**
 * Routes the calls of a method to handle(), which can call the original with proceed(). If other
 * code wraps the method again before we undo this, its wrapper stays in place, and our wrapper only
 * passes each call on.
 * @param {any} object
 * @param {string} name
 * @param {(proceed: () => unknown, ...args: any[]) => unknown} handle
 */
function intercept(object, name, handle) {
  const own = Object.getOwnPropertyDescriptor(object, name);
  const original = object[name];
  let isActive = true;
  const wrapper = (/** @type {unknown[]} */ ...args) => {
    const proceed = () => original.apply(object, args);
    return isActive ? handle(proceed, ...args) : proceed();
  };
  object[name] = wrapper;
  return () => {
    isActive = false;
    if (object[name] === wrapper) putBack(object, name, own);
  };
}

module.exports = { intercept, pin };
